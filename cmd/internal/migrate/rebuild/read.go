package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// listsMax bounds how many directories are listed at a time.
	listsMax = 8
	// clockMargin is how far the clocks of the bucket, the writers and the cluster may differ.
	clockMargin = time.Hour
)

// read returns the shard's objects with their metadata, the oldest first, and the indexed blocks that have no object.
// It lists objects of all ages even with Options.Since, because a result's id is as old as its first source.
func (r *run) read(ctx context.Context, shard uint32) (all, absent []*object, err error) {
	defer delete(r.entries, shard)
	all, err = r.list(ctx, blockobject.Segment, shard, []string{blockobject.AnonymousDirectory})
	if err != nil {
		return nil, nil, err
	}
	tenants, err := r.tenantsToCompare(ctx, shard, all)
	if err != nil {
		return nil, nil, err
	}
	results, err := r.list(ctx, blockobject.Block, shard, tenants)
	if err != nil {
		return nil, nil, err
	}
	all = append(all, results...)
	unlisted, absent, err := r.unlisted(ctx, shard, all)
	if err != nil {
		return nil, nil, err
	}
	if err := each(ctx, r.options.Concurrency, unlisted, r.readFooter); err != nil {
		return nil, nil, err
	}
	all = filter(append(all, unlisted...), func(o *object) bool { return o.block != nil })
	for _, o := range slices.Concat(all, absent) {
		r.classify(o)
	}
	slices.SortFunc(all, func(a, b *object) int {
		return cmp.Or(a.location.ID.Compare(b.location.ID), cmp.Compare(a.entry.Name, b.entry.Name))
	})
	return all, absent, nil
}

// tenantsToCompare returns the tenants whose results the run needs. With Options.Tenant, these are also the other tenants
// of the segments that it may add.
func (r *run) tenantsToCompare(ctx context.Context, shard uint32, segments []*object) ([]string, error) {
	if r.options.Tenant == "" {
		return r.tenants(ctx, shard)
	}
	tenants := map[string]bool{r.options.Tenant: true}
	for _, o := range segments {
		if o.block == nil || o.indexed || !r.selected(o) || r.options.Tombstones.cover(o.location) {
			continue
		}
		for tenant := range o.byTenant() {
			tenants[tenant] = true
		}
	}
	existing, err := r.tenants(ctx, shard)
	return filter(existing, func(tenant string) bool { return tenants[tenant] }), err
}

// list returns the objects of some directories, with the metadata of those that the run needs.
func (r *run) list(ctx context.Context, kind blockobject.Kind, shard uint32, directories []string) (all []*object, err error) {
	var mu sync.Mutex
	err = each(ctx, min(r.options.Concurrency, listsMax), directories, func(ctx context.Context, directory string) error {
		found, err := r.objects(ctx, kind, shard, directory)
		if err != nil {
			return err
		}
		mu.Lock()
		all = append(all, found...)
		mu.Unlock()
		if kind == blockobject.Segment {
			return r.lookUp(ctx, "", shard, found)
		}
		return r.lookUp(ctx, directory, shard, found)
	})
	if err != nil {
		return nil, err
	}
	return all, each(ctx, r.options.Concurrency, all, r.readFooter)
}

// wasIndexed reports whether a block has left the index during the run. It counts as still indexed, because the listing
// may lack the results that replaced it. No block is compacted during a catch-up.
func (r *run) wasIndexed(o *object) bool {
	_, was := r.entries[o.location.Shard][o.location]
	return was && r.options.Restored == nil
}

// removalOf returns the operator's removal that applies to an object, or nil.
func (r *run) removalOf(o *object) *backup.Removal {
	if removal := r.removals[o.entry.Name]; removal != nil && removal.Covers(o.entry.Size) {
		return removal
	}
	return nil
}

func removedText(removal *backup.Removal) string {
	return "an operator has removed the block; to add it again: " + shell.Command("rebuild -leave-out ?", backup.Record{Removal: removal}.ID())
}

// classify notes what is known of a block without comparing it with others.
func (r *run) classify(o *object) {
	tombstones, restored := &r.options.Tombstones, r.options.Restored != nil
	o.indexed = o.indexed || r.wasIndexed(o)
	o.listed = o.indexed
	o.rewritable = o.level() > 0 && tombstones.Services.Covers(o.block.TenantName(), o.location.ID.Time())
	o.lastUsed = o.entry.Modified
	if o.listed && restored && o.lastUsed.Before(r.options.Restored.At) {
		o.lastUsed = r.options.Restored.At
	}
	if !o.indexed || restored {
		o.removal = r.removalOf(o)
	}
	if !o.indexed && (tombstones.blocks[o.location] || restored && tombstones.name(o.location)) {
		o.bar(Tombstoned, "")
	}
	if o.removal != nil && !o.removal.Duplicate {
		o.bar(Excluded, removedText(o.removal))
	}
	if o.indexed {
		return
	}
	// A catch-up does not trust the tombstones of retention, because an undo may have withdrawn them after the backup.
	o.expired = !restored && o.barred == "" && tombstones.cover(o.location)
	if until, deleted := tombstones.Tenants[o.block.TenantName()]; deleted && o.location.ID.Time() <= until && !o.expired {
		cutoff := time.UnixMilli(int64(until))
		// An object from well before the cutoff has no later data, whatever dates its clients gave.
		if o.level() > 0 && o.block.MaxTime > cutoff.UnixMilli() && o.entry.Modified.After(cutoff.Add(-time.Minute)) {
			o.bar(Refused, fmt.Sprintf("the block has data from after its tenant's deletion at %s, but its id is older than the "+
				"deletion: move the object out of the bucket, or see docs/recovery.md", cutoff.UTC().Format(time.RFC3339Nano)))
		}
		o.deleted = o.barred == "" || o.barred == Excluded
		o.bar(Excluded, "its tenant was deleted")
	}
	if slices.Contains(r.quarantined, o.location.ID.String()) {
		o.bar(Quarantined, "an earlier attempt to add this block made a replica stop; "+
			"once the cause is fixed, run: "+shell.Command("dlq retry", rejectedKey(o)))
	}
}

// lookUp looks up objects of one tenant in the index, and stores the metadata of those that it finds.
func (r *run) lookUp(ctx context.Context, tenant string, shard uint32, all []*object) error {
	for some := range slices.Chunk(all, LookupMax) {
		byID, ids := map[string]*object{}, make([]string, len(some))
		for i, o := range some {
			ids[i] = o.location.ID.String()
			byID[ids[i]] = o
		}
		known, err := r.index.Lookup(ctx, tenant, shard, ids)
		if err != nil {
			return err
		}
		for _, block := range known {
			if o := byID[block.Id]; o != nil {
				o.block = r.options.Tombstones.visible(block, true)
				o.indexed = true
			}
		}
	}
	return nil
}

// readFooter reads the metadata of an unindexed object. If the object is of no further use, it reports its verdict right away.
func (r *run) readFooter(ctx context.Context, o *object) error {
	asked := r.asked(o)
	if asked {
		r.update(func(c *Counts) { c.Objects++ })
	}
	report := func(verdict Verdict, detail string) error {
		if asked {
			r.found(verdict, o, detail)
		}
		return nil
	}
	switch {
	case o.indexed:
		return nil
	case r.wasIndexed(o):
	case r.options.Tombstones.blocks[o.location] && r.options.Tenant == "":
		return report(Tombstoned, "")
	case !asked && o.entry.Modified.Before(r.options.Since.Add(-clockMargin)): // It cannot be made from a selected block.
		return nil
	}
	if err := r.pace.wait(ctx); err != nil {
		return err
	}
	block, err := blockobject.Read(ctx, r.bucket, o.entry.Name)
	if err == nil {
		r.update(func(c *Counts) { c.Footers++ })
		err = belongs(block, o.location)
	}
	switch {
	case err == nil:
	case errors.Is(err, objects.ErrNotFound):
		return report(Gone, err.Error())
	case !errors.Is(err, blockobject.ErrFooter) && !errors.Is(err, errOtherBlock) && !errors.Is(err, objects.ErrUnreadable):
		return err
	case r.options.Tombstones.name(o.location):
		return report(Tombstoned, err.Error())
	case r.removalOf(o) != nil:
		return report(Excluded, "an operator has removed the block, and its object cannot be read")
	case errors.Is(err, objects.ErrUnreadable):
		return report(Unreadable, err.Error())
	default:
		return report(Damaged, err.Error())
	}
	o.footer = block
	o.block = r.options.Tombstones.visible(block, false)
	// A segment may belong to a tenant, which only its footer shows. Look it up again under that tenant.
	if tenant := blockobject.Tenant(block); o.location.Kind == blockobject.Segment && tenant != "" {
		return r.lookUp(ctx, tenant, block.Shard, []*object{o})
	}
	return nil
}

var errOtherBlock = errors.New("the footer belongs to another block")

// belongs returns an error if the footer describes a block whose object would have a different name.
func belongs(block *metastorev1.BlockMeta, location blockobject.Location) error {
	id, err := metastorev1.ParseID(block.Id)
	if err != nil {
		return fmt.Errorf("%w: %w", errOtherBlock, err)
	}
	if said := blockobject.Of(blockobject.Tenant(block), block.Shard, block.CompactionLevel, id); said != location {
		return fmt.Errorf("%w: that of %s", errOtherBlock, said.Name())
	}
	return nil
}

// asked reports whether Options.Since and Options.Tenant select an object, as far as its name shows.
func (r *run) asked(o *object) bool {
	ofTenant := r.options.Tenant == "" || o.location.Kind == blockobject.Segment || o.location.Directory == r.options.Tenant
	return ofTenant && !o.location.ID.Timestamp().Before(r.options.Since)
}

// selected is like asked, but also leaves out the segments without data of Options.Tenant.
func (r *run) selected(o *object) bool {
	if r.options.Tenant == "" || o.location.Kind == blockobject.Block {
		return r.asked(o)
	}
	block := cmp.Or(o.footer, o.block)
	return r.asked(o) && slices.ContainsFunc(block.Datasets, func(d *metastorev1.Dataset) bool { return text(block, d.Tenant) == r.options.Tenant })
}
