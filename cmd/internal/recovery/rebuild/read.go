package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unique"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// listsMax bounds how many directories are listed at a time.
	listsMax = 8
	// clockMargin is how far the clocks of the bucket, the writers and the cluster may differ.
	clockMargin = time.Hour
)

// read returns the facts about a shard's objects, the oldest first, and about the indexed blocks that have no object.
// It lists objects of all ages even with Options.Since, because a result's id is as old as its first source.
func (r *run) read(ctx context.Context, shard uint32) (all []*object, err error) {
	defer delete(r.entries, shard)
	all, err = r.list(ctx, blockobject.SegmentPrefix, shard, []string{blockobject.AnonymousDirectory})
	if err != nil {
		return nil, err
	}
	tenants, err := r.tenantsToCompare(ctx, shard, all)
	if err != nil {
		return nil, err
	}
	results, err := r.list(ctx, blockobject.BlockPrefix, shard, tenants)
	if err != nil {
		return nil, err
	}
	all = append(all, results...)
	unlisted, absent, err := r.unlisted(ctx, shard, all)
	if err != nil {
		return nil, err
	}
	if err := each(ctx, r.options.Concurrency, unlisted, r.readFooter); err != nil {
		return nil, err
	}
	all = filter(slices.Concat(all, unlisted, absent), func(o *object) bool { return o.block != nil })
	for _, o := range all {
		r.classify(o)
	}
	if err := r.dropSwept(ctx, shard, all); err != nil {
		return nil, err
	}
	slices.SortFunc(all, func(a, b *object) int {
		return cmp.Or(a.location.ID.Compare(b.location.ID), cmp.Compare(a.entry.Name, b.entry.Name))
	})
	return all, r.noteLetters(ctx, shard, all)
}

// noteLetters finds the dead letters of the segments that are unindexed, or may leave a restored index.
func (r *run) noteLetters(ctx context.Context, shard uint32, all []*object) error {
	segments := map[ulid.ULID]*object{}
	for _, o := range all {
		if o.level() == 0 && (!o.listed || r.options.Restored != nil) {
			segments[o.location.ID] = o
		}
	}
	if len(segments) == 0 {
		return nil
	}
	for entry, err := range r.bucket.List(ctx, objects.ListOptions{Prefix: shardPrefix(blockobject.DeadLetterPrefix, shard)}) {
		if err != nil {
			return err
		}
		if letter, _ := blockobject.ParseDeadLetter(entry.Name); segments[letter.ID] != nil {
			segments[letter.ID].letter = entry.Name
		}
	}
	return nil
}

// tenantsToCompare returns the tenants whose results the run needs. With Options.Tenant, these are also the other tenants
// of the segments that it may add.
func (r *run) tenantsToCompare(ctx context.Context, shard uint32, segments []*object) ([]string, error) {
	if r.options.Tenant == "" {
		return r.tenants(ctx, shard)
	}
	tenants := map[string]bool{r.options.Tenant: true}
	for _, o := range segments {
		if o.block == nil || o.indexed() || !r.options.selected(o) || r.options.Tombstones.cover(o.location) {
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
func (r *run) list(ctx context.Context, prefix string, shard uint32, directories []string) (all []*object, err error) {
	err = each(ctx, min(r.options.Concurrency, listsMax), directories, func(ctx context.Context, directory string) error {
		var found []*object
		for entry, err := range r.bucket.List(ctx, objects.ListOptions{Prefix: shardPrefix(prefix, shard) + directory + "/"}) {
			if err != nil {
				return err
			}
			if location, ok := blockobject.Parse(entry.Name); ok {
				location.Directory = directory // share one string among all objects, to save memory
				found = append(found, &object{location: location, entry: entry})
			} else {
				r.update(func(c *Counts) { c.Strays++ })
			}
		}
		r.mu.Lock()
		all = append(all, found...)
		r.mu.Unlock()
		if prefix == blockobject.SegmentPrefix {
			return r.lookUp(ctx, "", shard, found)
		}
		return r.lookUp(ctx, directory, shard, found)
	})
	if err != nil {
		return nil, err
	}
	return all, each(ctx, r.options.Concurrency, all, r.readFooter)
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
				o.block = r.options.Tombstones.Removed.Listed(block)
				o.state = indexed
				if r.checks { // A check adds no block, so it needs no labels.
					o.block = withoutLabels(o.block)
				}
			}
		}
	}
	return nil
}

// withoutLabels returns a copy of a block with only the strings that name tenants and services. It shares no memory with the
// response, and blocks share their strings.
func withoutLabels(block *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	names, numbers := []string{""}, map[string]int32{"": 0}
	keep := func(number int32) int32 {
		name := block.StringAt(number)
		if _, known := numbers[name]; !known {
			numbers[name], names = int32(len(names)), append(names, unique.Make(name).Value())
		}
		return numbers[name]
	}
	lean := &metastorev1.BlockMeta{
		Id: strings.Clone(block.Id), Tenant: keep(block.Tenant), Shard: block.Shard, CompactionLevel: block.CompactionLevel,
		MinTime: block.MinTime, MaxTime: block.MaxTime, Size: block.Size, Datasets: make([]*metastorev1.Dataset, len(block.Datasets)),
	}
	for i, d := range block.Datasets {
		lean.Datasets[i] = &metastorev1.Dataset{
			Tenant: keep(d.Tenant), Name: keep(d.Name), MinTime: d.MinTime, MaxTime: d.MaxTime,
			TableOfContents: slices.Clone(d.TableOfContents), Size: d.Size, Format: d.Format,
		}
	}
	lean.StringTable = slices.Clone(names)
	return lean
}

// readFooter reads the metadata of an unindexed object. If the object is of no further use, it reports its verdict right away.
func (r *run) readFooter(ctx context.Context, o *object) error {
	asked := r.options.asked(o)
	if asked {
		r.update(func(c *Counts) { c.Objects++ })
	}
	report := func(verdict Verdict, detail string) error {
		if o.location.Kind == blockobject.Block && (verdict == Damaged || verdict == Unreadable) {
			r.mu.Lock()
			r.losses = append(r.losses, o.location)
			r.mu.Unlock()
		}
		if asked {
			r.found(verdict, o, detail)
		}
		return nil
	}
	switch {
	case o.indexed():
		return nil
	case r.wasIndexed(o):
	case r.options.Tombstones.blocks[o.location] && r.options.Tenant == "":
		return report(Tombstoned, "")
	case !asked && o.entry.Modified.Before(r.options.Since.Add(-clockMargin)): // It cannot be made from a selected block.
		return nil
	}
	if err := r.pace(ctx); err != nil {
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
	case r.options.Tombstones.Removed.JudgeName(o.location, o.entry.Modified) == removed.Swept:
		if o.cause = removed.Swept; asked {
			r.noteUnwanted(o)
		}
		return report(Expired, o.cause.String())
	case r.removalOf(o) != nil:
		return report(Excluded, "an operator has removed the block, and its object cannot be read")
	case errors.Is(err, objects.ErrUnreadable):
		return report(Unreadable, err.Error())
	default:
		return report(Damaged, err.Error())
	}
	o.footer = block
	o.block = r.options.Tombstones.Removed.Visible(block)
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
