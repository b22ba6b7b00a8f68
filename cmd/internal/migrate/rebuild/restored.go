package rebuild

import (
	"context"
	"errors"
	"slices"
	"time"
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
	// DropAbsent also removes blocks whose objects are gone and that have no compaction result. It is off by default, because all
	// blocks would match that description if the wrong bucket were configured.
	DropAbsent bool
}

const busyText = "the block could not be removed, because it was just compacted or is in a transfer between groups: repeat the command"

// catchUp brings one shard of a restored index up to date with the bucket.
func (r *run) catchUp(ctx context.Context, shard uint32, all, absent []*object) error {
	compared, lots, err := r.findLots(ctx, all)
	if err != nil {
		return err
	}
	// Each round that fails marks a block as barred or busy, so the rounds end.
	for applied := false; !applied; {
		r.selectBlocks(compared, lots)
		if applied, err = r.apply(ctx, shard, compared); err != nil {
			return err
		}
	}
	// A writer may still repeat the add of a replaced block, or its dead letter may be recovered. The index must ignore
	// that. But while the shard is unsettled, the next run must be free to choose other blocks.
	unsettled := func(o *object) bool {
		verdict, _ := r.judge(o)
		return slices.Contains(r.options.Overlapping.Unsettled(), verdict)
	}
	if !slices.ContainsFunc(compared, unsettled) {
		replaced := filter(compared, func(o *object) bool {
			return !o.chosen && o.barred == "" && (o.level() == 0 || o.listed) && len(r.lacking(o)) == 0
		})
		if err := errors.Join(r.forget(ctx, shard, replaced, true), r.ignoreLetters(ctx, shard, compared)); err != nil {
			return err
		}
	}
	return r.settleAbsent(ctx, shard, all, absent)
}

// apply makes the index have the chosen blocks, and reports whether it does. It removes before it adds, so that an
// interrupted run leaves no profile twice. The removed blocks keep their objects, so the next run finds them.
func (r *run) apply(ctx context.Context, shard uint32, compared []*object) (bool, error) {
	going := filter(compared, func(o *object) bool { return o.indexed && !o.chosen })
	coming := filter(compared, func(o *object) bool { return !o.indexed && o.chosen })
	if r.options.DryRun || len(going)+len(coming) == 0 {
		return true, nil
	}
	if left, err := r.outlastDeletions(ctx, coming); err != nil || len(left) < len(coming) {
		return false, err
	}
	if err := r.mayChange(ctx); err != nil {
		return false, err
	}
	err := r.forget(ctx, shard, going, false)
	if err != nil || slices.ContainsFunc(going, func(o *object) bool { return o.busy }) {
		return false, err
	}
	err = r.add(ctx, shard, coming)
	return !slices.ContainsFunc(coming, func(o *object) bool { return !o.indexed }), err
}

// settleAbsent removes the blocks without an object whose absence has an explanation, and reports the others.
func (r *run) settleAbsent(ctx context.Context, shard uint32, all, absent []*object) error {
	if len(absent) == 0 {
		return nil
	}
	results := newCover(filter(all, func(o *object) bool { return len(r.lacking(o)) == 0 }))
	going := map[Verdict][]*object{}
	for _, o := range absent {
		until, deleted := r.options.Tombstones.Tenants[o.block.TenantName()]
		switch {
		case o.removal != nil, r.options.DryRun && deleted && o.location.ID.Time() <= until:
			going[Excluded] = append(going[Excluded], o)
		case r.compactedInto(results, o):
			going[Replaced] = append(going[Replaced], o)
		case r.options.Restored.DropAbsent:
			going[Dropped] = append(going[Dropped], o)
		default:
			r.found(Absent, o, "no result and no deletion explains this; check the -storage settings, and that the bucket is "+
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
			if o.busy {
				r.found(Busy, o, busyText)
			} else {
				r.found(verdict, o, "")
			}
		}
	}
	return nil
}

// compactedInto reports whether all of an absent block's data is deleted, or lies within results. Only times can show
// that, so a result that the backup has long listed beside the block does not count.
func (r *run) compactedInto(results cover, o *object) bool {
	mayReplace := func(result *object) bool {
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
func (r *run) forget(ctx context.Context, shard uint32, blocks []*object, replaced bool) error {
	if r.options.DryRun {
		return nil
	}
	for tenant, owned := range byOwner(blocks) {
		for some := range slices.Chunk(owned, LookupMax) {
			var ids []string
			for _, o := range some {
				ids = append(ids, o.block.Id)
			}
			removed, err := r.options.Restored.Index.Forget(ctx, tenant, shard, ids, replaced)
			if err != nil {
				return err
			}
			unsure := filter(some, func(o *object) bool { return o.indexed && !slices.Contains(removed, o.block.Id) })
			for _, o := range some {
				o.indexed = false
			}
			// An attempt whose response was lost may have removed these blocks.
			if err := r.lookUp(ctx, tenant, shard, unsure); err != nil {
				return err
			}
			for _, o := range unsure {
				o.busy = o.indexed
			}
		}
	}
	return nil
}
