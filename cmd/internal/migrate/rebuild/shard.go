package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// coverMargin is how much older the id of a compaction result may be than the id of one of its sources. A result's id has the
// timestamp of its oldest source. Even added up over all compaction levels, the sources of jobs span less time than this margin.
const coverMargin = 48 * time.Hour

// listsMax bounds how many directories are listed at a time.
const listsMax = 8

// shard processes the objects of one shard. It holds the metadata of all the shard's blocks in memory, except for blocks that are
// more than coverMargin older than Options.Since.
func (r *run) shard(ctx context.Context, shard uint32) error {
	all, absent, err := r.read(ctx, shard)
	if err != nil {
		return err
	}
	if r.options.Restored != nil {
		return r.catchUp(ctx, shard, all, absent)
	}
	if r.checks {
		for _, o := range absent {
			r.found(Absent, o, "")
			if r.options.Absent != nil {
				r.options.Absent(o.block)
			}
		}
	}
	if !r.options.Doubtful {
		// Results of unfinished jobs are left out, so that they do not make their sources look compacted.
		s := r.newSuccession(all)
		if err := s.leaveOutPending(ctx); err != nil {
			return err
		}
		if err := s.settle(ctx, filter(s.live, func(o *object) bool { return r.asked(o) && !o.counts() })); err != nil {
			return err
		}
	}
	return r.bringBack(ctx, shard, all)
}

// bringBack gives the objects their verdicts, and adds the missing blocks to the index. Afterwards those blocks count as indexed,
// even in a dry run.
func (r *run) bringBack(ctx context.Context, shard uint32, all []*object) error {
	found := r.judge(all)
	if !r.options.Doubtful {
		if err := r.compare(ctx, all, found); err != nil {
			return err
		}
	}
	if r.options.Leftover != nil {
		if err := r.findLeftovers(ctx, all, found); err != nil {
			return err
		}
	}
	var lacking []*object
	for _, j := range found {
		// Skip a result that is younger than Options.MinAge only now. Without it in the comparison, an older copy of its data would be added.
		if !j.indexed && r.young(j.object) && (j.verdict == Missing || j.verdict == Overlapping) {
			j.verdict, j.detail = Young, ""
		}
		if j.verdict == Missing && !r.options.DryRun {
			lacking = append(lacking, j.object)
			continue
		}
		j.indexed = j.indexed || j.verdict == Missing
		r.found(j.verdict, j.object, j.detail)
	}
	if len(lacking) == 0 {
		return ctx.Err()
	}
	if err := r.mayChange(ctx); err != nil {
		return err
	}
	for some := range slices.Chunk(lacking, r.options.Concurrency) {
		if err := r.add(ctx, some); err != nil {
			return err
		}
	}
	return r.confirm(ctx, shard, lacking)
}

// read returns the shard's objects with their metadata, the oldest first, and the indexed blocks that have no object.
func (r *run) read(ctx context.Context, shard uint32) (all, absent []*object, err error) {
	defer delete(r.entries, shard)
	tenants, err := r.tenants(ctx, shard)
	if err != nil {
		return nil, nil, err
	}
	type source struct {
		kind              blockobject.Kind
		directory, tenant string
		since             time.Time
	}
	sources := []source{{blockobject.Segment, blockobject.AnonymousDirectory, "", r.options.Since}}
	for _, tenant := range tenants {
		sources = append(sources, source{blockobject.Block, tenant, tenant, r.earliest()})
	}
	var mu sync.Mutex
	err = each(ctx, min(r.options.Concurrency, listsMax), sources, func(ctx context.Context, s source) error {
		found, err := r.objects(ctx, s.kind, shard, s.directory, s.since)
		if err == nil {
			err = r.lookUp(ctx, s.tenant, shard, found)
		}
		mu.Lock()
		defer mu.Unlock()
		all = append(all, found...)
		return err
	})
	if err != nil {
		return nil, nil, err
	}
	unlisted, absent, err := r.unlisted(ctx, shard, all)
	if err != nil {
		return nil, nil, err
	}
	all = append(all, unlisted...)
	if err := each(ctx, r.options.Concurrency, all, r.readFooter); err != nil {
		return nil, nil, err
	}
	all = slices.DeleteFunc(all, func(o *object) bool { return o.block == nil })
	for _, o := range all {
		// Treat a block that has left the index during the run as still indexed, because the listing may lack the results that replaced it.
		_, wasIndexed := r.entries[shard][o.location]
		o.indexed = o.indexed || wasIndexed && r.options.Restored == nil
		o.expired = !o.indexed && r.options.Tombstones.cover(o.location) && !r.options.Tombstones.blocks[o.location]
	}
	slices.SortFunc(all, func(a, b *object) int { return a.location.ID.Compare(b.location.ID) })
	return all, absent, nil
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
				o.block, o.indexed = block, true
			}
		}
	}
	return nil
}

// readFooter reads the metadata of an unindexed object. If the object is damaged or gone, it reports that verdict right away.
func (r *run) readFooter(ctx context.Context, o *object) error {
	asked := r.asked(o)
	if asked {
		r.update(func(c *Counts) { c.Objects++ })
	}
	if o.indexed {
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
	verdict := Verdict("")
	switch {
	case err == nil:
		o.footer, o.block = block, r.options.Tombstones.Services.Visible(block)
		// A segment may belong to a tenant, which only its footer shows. Look it up again under that tenant.
		if tenant := blockobject.Tenant(block); o.location.Kind == blockobject.Segment && tenant != "" {
			return r.lookUp(ctx, tenant, block.Shard, []*object{o})
		}
		return nil
	case errors.Is(err, objects.ErrNotFound):
		verdict = Gone
	case errors.Is(err, blockobject.ErrFooter), errors.Is(err, errOtherBlock):
		verdict = Damaged
		if r.options.Tombstones.blocks[o.location] {
			verdict = Tombstoned
		}
	default:
		return err
	}
	if asked {
		r.found(verdict, o, err.Error())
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

// asked reports whether Options.Since selects an object.
func (r *run) asked(o *object) bool {
	return !o.location.ID.Timestamp().Before(r.options.Since)
}

func (r *run) add(ctx context.Context, some []*object) error {
	blocks := make([]*metastorev1.BlockMeta, len(some))
	for i, o := range some {
		blocks[i] = o.footer // The footer has the deleted services too, so the index has the block rewritten without them.
	}
	refusals, err := r.index.Add(ctx, blocks)
	for _, o := range some {
		if reason, refused := refusals[o.footer]; refused {
			o.block = nil
			r.found(Refused, o, reason)
		}
	}
	return err
}

// confirm checks that the added blocks are now indexed. Add silently ignores blocks that have a tombstone.
func (r *run) confirm(ctx context.Context, shard uint32, added []*object) error {
	byTenant := map[string][]*object{}
	for _, o := range added {
		if o.block != nil {
			tenant := blockobject.Tenant(o.block)
			byTenant[tenant] = append(byTenant[tenant], o)
		}
	}
	for tenant, some := range byTenant {
		if err := r.lookUp(ctx, tenant, shard, some); err != nil {
			return err
		}
		for _, o := range some {
			if o.indexed {
				r.found(Added, o, "")
			} else {
				r.found(Tombstoned, o, "the block was submitted to the index, but is not listed there: "+
					"the block is scheduled for deletion, is older than its tenant's deletion, or was compacted; "+
					"the index accepts a compacted block again only 25 hours after its compaction, not counting downtime")
			}
		}
	}
	return nil
}
