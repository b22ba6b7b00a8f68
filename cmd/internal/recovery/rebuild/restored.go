package rebuild

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skerrydb/skerry/shardgroup/removed"
)

// Restored describes an index that was restored from a backup, and whose compaction is paused. Such an index still lists blocks
// that were compacted after the backup was taken.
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
	// Buried is a part of the error with which the index refuses a block under a partition's final tombstone.
	Buried string
	// DropAbsent also removes blocks whose objects are gone and that have no compaction result. It is off by default, because all
	// blocks would match that description if the wrong bucket were configured.
	DropAbsent bool
}

const busyText = "the block could not be removed, because it was just compacted or is in a transfer between groups: repeat the command"

// catchUp brings one shard of a restored index up to date with the bucket, and returns the selection that it has applied.
func (r *run) catchUp(ctx context.Context, shard uint32, s *selection) (*selection, error) {
	applied, err := r.apply(ctx, shard, s)
	for !applied && err == nil { // Each round that fails marks a block as rejected or busy, so the rounds end.
		if s, err = r.selectCounted(ctx, s.comparison); err == nil {
			applied, err = r.apply(ctx, shard, s)
		}
	}
	if err != nil {
		return nil, err
	}
	// A writer may still repeat the add of a replaced block, or its dead letter may be recovered. The index must ignore
	// that. But while the shard is unsettled, the next run must be free to choose other blocks.
	unsettled := func(o *candidate) bool { return slices.Contains(s.decision.Unsettled(), s.judge(o).Verdict) }
	if !slices.ContainsFunc(s.compared(), unsettled) {
		replaced := filter(s.compared(), func(o *candidate) bool {
			return !s.chosen(o) && !o.rejected() && (o.level() == 0 || o.listed) && s.complete(o) && !s.mayBeMadeAgain(o)
		})
		if err := errors.Join(r.forget(ctx, shard, replaced, true), r.settleLetters(ctx, shard, s)); err != nil {
			return nil, err
		}
	}
	return s, r.settleAbsent(ctx, shard, s)
}

// dropSwept takes the blocks out of a restored index that retention has removed since the backup.
func (r *run) dropSwept(ctx context.Context, shard uint32, all []*object) error {
	var swept []*candidate
	for _, o := range filter(all, func(o *object) bool { return o.listed && !o.absent && o.cause == removed.Swept }) {
		swept = append(swept, &candidate{object: o})
	}
	if len(swept) == 0 {
		return nil
	}
	if err := r.mayChange(ctx); err != nil {
		return err
	}
	err := r.forget(ctx, shard, swept, false)
	for _, o := range filter(swept, func(o *candidate) bool { return o.state != busy }) {
		o.state, o.listed = expired, false
	}
	return err
}

// mayBeMadeAgain reports whether a result has given way to its sources. Their job writes a result with the same id, and
// if the index ignored that, it would lose the profiles with the sources (invariant results-can-return).
func (s *selection) mayBeMadeAgain(result *candidate) bool {
	isSource := func(o *candidate) bool { return s.chosen(o) && o.precedes(result) }
	return slices.ContainsFunc(result.rivals, isSource) || slices.ContainsFunc(result.unproven, isSource)
}

// settleAbsent removes the blocks without an object whose absence has an explanation, and reports the others.
func (r *run) settleAbsent(ctx context.Context, shard uint32, s *selection) error {
	absent := filter(s.all, func(o *candidate) bool { return o.absent })
	if len(absent) == 0 {
		return nil
	}
	results := newCover(filter(s.all, func(o *candidate) bool { return !o.absent && s.complete(o) }))
	going := map[Verdict][]*candidate{}
	for _, o := range absent {
		switch {
		case o.removal != nil, r.options.DryRun && o.cause == removed.Deleted:
			going[Excluded] = append(going[Excluded], o)
		case o.cause == removed.Expired, o.cause == removed.Swept:
			going[Dropped] = append(going[Dropped], o)
		case r.compactedInto(results, o):
			going[Replaced] = append(going[Replaced], o)
		case r.options.Restored.DropAbsent:
			going[Dropped] = append(going[Dropped], o)
		default:
			r.found(Absent, o.object, "no result and no deletion explains this; check the -storage settings, and that the bucket is "+
				"completely copied; if the data has expired or is lost, remove the block with -drop-absent")
		}
	}
	for verdict, blocks := range going {
		if err := r.mayChange(ctx); err != nil {
			return err
		}
		if err := r.forget(ctx, shard, blocks, verdict == Replaced); err != nil {
			return err
		}
		for _, o := range blocks {
			if o.state == busy {
				r.found(Busy, o.object, busyText)
			} else {
				r.found(verdict, o.object, "")
			}
		}
	}
	return nil
}

// compactedInto reports whether all of an absent block's data is deleted, or lies within results. Only times can show
// that, so a result that the backup has long listed beside the block does not count.
func (r *run) compactedInto(results cover, o *candidate) bool {
	mayReplace := func(result *candidate) bool {
		if !o.precedes(result) { // Only another job over the same first source gives such a block.
			return !result.listed && result.location.ID.Time() == o.location.ID.Time()
		}
		return !result.listed || result.entry.Modified.After(r.options.Restored.At.Add(-clockMargin))
	}
	for _, datasets := range o.byTenant() {
		if !slices.ContainsFunc(results.around(o, datasets), mayReplace) {
			return false
		}
	}
	return len(o.byTenant()) > 0 || len(o.block.Datasets) == 0
}

// forget removes blocks from the index, and marks those that stay as busy. See Restored.Index.
func (r *run) forget(ctx context.Context, shard uint32, blocks []*candidate, replaced bool) error {
	if r.options.DryRun {
		return nil
	}
	for tenant, owned := range byOwner(blocks) {
		for some := range slices.Chunk(owned, LookupMax) {
			var ids []string
			for _, o := range some {
				ids = append(ids, o.block.Id)
			}
			gone, err := r.options.Restored.Index.Forget(ctx, tenant, shard, ids, replaced)
			if err != nil {
				return err
			}
			unsure := filter(some, func(o *object) bool { return o.indexed() && !slices.Contains(gone, o.block.Id) })
			for _, o := range some {
				o.state = unindexed
			}
			// An attempt whose response was lost may have removed these blocks.
			if err := r.lookUp(ctx, tenant, shard, unsure); err != nil {
				return err
			}
			for _, o := range filter(unsure, (*object).indexed) {
				o.state = busy
			}
		}
	}
	return nil
}
