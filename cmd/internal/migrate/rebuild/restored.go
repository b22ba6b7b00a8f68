package rebuild

import (
	"context"
	"slices"
	"time"

	"github.com/skerrydb/skerry/proto/blockobject"
)

// Restored describes an index that was restored from a backup, and whose compaction is paused. Such an index still lists blocks
// that were compacted after the backup was taken. Each of them is removed only once its compaction results are indexed.
type Restored struct {
	Index interface {
		Catalog
		// Forget removes blocks from the index without deleting their objects, and returns the ids that it removed. If the parameter
		// "replaced" is true, the index also ignores requests to add any of the given blocks for a day. That includes blocks that
		// the index did not have.
		Forget(ctx context.Context, tenant string, shard uint32, ids []string, replaced bool) ([]string, error)
	}
	// At is the time of the backup.
	At time.Time
	// DropAbsent also removes blocks whose objects are gone and that have no compaction result. It is off by default, because all
	// blocks would match that description if the wrong bucket were configured.
	DropAbsent bool
}

// catchUp brings one shard of a restored index up to date with the bucket. The objects must be sorted oldest first.
func (r *run) catchUp(ctx context.Context, shard uint32, all, absent []*object) error {
	s := r.newSuccession(all)
	before := newCover(s.live)
	// If a compaction result could not be added, repeat the loop for its source blocks.
	for open := filter(s.live, r.asked); len(open) > 0; open = s.without((*object).leftOut) {
		if err := s.settle(ctx, open); err != nil {
			return err
		}
		if err := r.bringBack(ctx, shard, filter(s.live, func(o *object) bool { return !o.succeeded })); err != nil {
			return err
		}
	}
	for _, o := range all {
		switch {
		case o.indexed || o.judged || !r.asked(o):
		case o.unfinished:
			r.found(Unfinished, o, "")
		case o.succeeded:
			r.found(Compacted, o, "")
		default:
			r.found(Tombstoned, o, "")
		}
	}
	// Ignore results that were later rewritten without a deleted service. Otherwise their sources would be kept because that service is missing.
	for key, spans := range before.spans {
		before.spans[key] = slices.DeleteFunc(spans, func(s span) bool { return s.of.reduced })
	}
	return r.replaceSources(ctx, shard, all, absent, before)
}

// batch is the key by which blocks are grouped into calls of Forget.
type batch struct {
	tenant  string
	verdict Verdict
}

// replaceSources removes the source blocks whose compaction results are now indexed. It also handles indexed blocks without an object.
func (r *run) replaceSources(ctx context.Context, shard uint32, all, absent []*object, before cover) error {
	stays := func(o *object) bool { return o.counts() && !o.succeeded && !o.unfinished }
	c := newCover(filter(all, stays))
	held := func(o *object) bool {
		return slices.ContainsFunc(o.holders, stays) && (c.covers(o) || !before.covers(o) || o.reduced)
	}
	going := map[batch][]*object{}
	// Also mark compacted segments as replaced if they are not in the restored index. A segment may have been written and compacted
	// after the backup, and its writer may still retry the AddBlock call.
	for _, o := range all {
		if !o.indexed && !o.judged && o.succeeded && o.block.CompactionLevel == 0 && held(o) {
			key := batch{blockobject.Tenant(o.block), Replaced}
			going[key] = append(going[key], o)
		}
	}
	for _, o := range append(filter(all, func(o *object) bool { return o.indexed && o.succeeded }), absent...) {
		// If the bucket has compaction results for only some of a segment's tenants, the other tenants were deleted.
		key, gone := batch{blockobject.Tenant(o.block), Replaced}, !o.succeeded
		deleted := len(o.block.Datasets) == 0 && r.options.Tombstones.Services.Covers(key.tenant, o.location.ID.Time())
		switch {
		case gone && (deleted || c.covers(o)), held(o):
			going[key] = append(going[key], o)
		case !gone:
			r.found(Overlapping, o, "the block stays in the index, because not all of its compaction results could be added")
		case r.options.Restored.DropAbsent:
			key.verdict = Dropped
			going[key] = append(going[key], o)
		default:
			r.found(Absent, o, "no compaction result replaces this block; if it expired or its tenant was deleted, remove it with -drop-absent")
		}
	}
	for key, blocks := range going {
		for some := range slices.Chunk(blocks, LookupMax) {
			if err := r.forget(ctx, key, shard, some); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *run) forget(ctx context.Context, of batch, shard uint32, blocks []*object) (err error) {
	var ids []string
	for _, o := range blocks {
		ids = append(ids, o.block.Id)
	}
	if !r.options.DryRun {
		if err := r.mayChange(ctx); err != nil {
			return err
		}
		if ids, err = r.options.Restored.Index.Forget(ctx, of.tenant, shard, ids, of.verdict == Replaced); err != nil {
			return err
		}
	}
	for _, o := range blocks {
		switch {
		case !o.indexed: // already reported as compacted
		case slices.Contains(ids, o.block.Id):
			r.found(of.verdict, o, "")
		default:
			r.found(Busy, o, "the block could not be removed, because it was just compacted or is in a transfer between groups: repeat the command")
		}
	}
	return nil
}
