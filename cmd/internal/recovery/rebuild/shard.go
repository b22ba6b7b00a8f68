package rebuild

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/profileids/copies"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/storage/objects"
)

// shard processes the objects of one shard. It holds the metadata of all the shard's blocks in memory.
func (r *run) shard(ctx context.Context, shard uint32) error {
	r.listedAt = time.Now()
	all, err := r.read(ctx, shard) // step 1: facts
	if err != nil {
		return err
	}
	c := compareChanges(&r.facts, all) // step 2: comparison
	if err := r.readProfiles(ctx, c); err != nil {
		return err
	}
	c.findRivals()
	s, err := r.selectCounted(ctx, c) // step 3: selection
	if err != nil {
		return err
	}
	if err := r.excuseRetries(ctx, s); err != nil {
		return err
	}
	if r.options.Restored != nil {
		s, err = r.catchUp(ctx, shard, s)
	} else if _, err = r.apply(ctx, shard, s); err == nil {
		// If a running index ignores a block, no other one takes its place, because the block may just have been compacted.
		err = r.settleLetters(ctx, shard, s)
	}
	if err != nil {
		return err
	}
	reported := filter(c.all, func(o *candidate) bool { return !o.absent && r.options.selected(o.object) })
	findings := make([]Finding, len(all))
	for _, o := range reported {
		findings[o.number] = s.judge(o)
	}
	if r.checks {
		if err := r.check(ctx, all, findings); err != nil {
			return err
		}
	} else if s.decision == Undecided && slices.ContainsFunc(findings, func(f Finding) bool { return f.Verdict == Overlapping }) {
		doubled, lost := c.stakes()
		r.update(func(counts *Counts) {
			counts.OverlapDoubles += doubled
			counts.OverlapLoses += lost
		})
	}
	r.noteComing(s)
	for _, o := range reported {
		if s.holdsBack(o) {
			o.standsIn = s.replacesResult(o)
			r.held = append(r.held, o.object)
			continue
		}
		r.report(findings[o.number])
		r.noteUnwanted(o.object)
	}
	return ctx.Err()
}

// selectCounted makes the selection, and counts the profiles that an operator's decision would double or lose.
func (r *run) selectCounted(ctx context.Context, c *comparison) (*selection, error) {
	s := selectBlocks(c, r.options.Overlapping)
	if !s.wantUncounted() {
		return s, nil
	}
	err := r.readProfiles(ctx, c)
	return selectBlocks(c, r.options.Overlapping), err
}

func (r *run) noteUnwanted(o *object) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.needsTombstone(o) && r.options.Unwanted != nil {
		leftover := o.leftover()
		leftover.Undoable = o.cause == removed.Swept
		r.options.Unwanted(leftover)
	}
}

// needsTombstone reports whether the lost cluster would have deleted an object, and this one does not know that. Data
// that is merely past its period is left to retention, because the operator may just have raised the period.
func (f *facts) needsTombstone(o *object) bool {
	return o.removable() && o.cause >= removed.Swept && !f.options.Tombstones.cover(o.location)
}

// apply makes the index have the chosen blocks, and reports whether it does. It removes before it adds, so that an
// interrupted run leaves no profile twice. The removed blocks keep their objects, so the next run finds them.
func (r *run) apply(ctx context.Context, shard uint32, s *selection) (bool, error) {
	going := filter(s.compared(), func(o *candidate) bool { return o.indexed() && !s.chosen(o) })
	// Young blocks take part in the selection. Otherwise an older copy of their profiles would be added.
	coming := filter(s.all, func(o *candidate) bool {
		return o.state == unindexed && s.chosen(o) && r.options.selected(o.object) && !s.waits(o)
	})
	if r.options.DryRun || len(going)+len(coming) == 0 {
		return true, nil
	}
	left, err := r.outlastDeletions(ctx, coming)
	if err != nil || len(left) < len(coming) && r.options.Restored != nil {
		return false, err
	}
	if err := r.mayChange(ctx); err != nil {
		return false, err
	}
	err = r.forget(ctx, shard, going, false)
	if err != nil || slices.ContainsFunc(going, func(o *candidate) bool { return o.state == busy }) {
		return false, err
	}
	coming, left = slices.DeleteFunc(slices.Clone(coming), s.holdsBack), slices.DeleteFunc(left, s.holdsBack)
	err = r.add(ctx, shard, left)
	return !slices.ContainsFunc(coming, func(o *candidate) bool { return !o.indexed() }), err
}

// settleLetters keeps dead letters from adding segments beside the results that have their profiles. It has the index
// ignore a compacted segment, because a new cluster does not remember the compaction. It refuses to skip an overlapping
// one, because the index would then ignore -overlapping add too (invariant skips-are-reversible).
func (r *run) settleLetters(ctx context.Context, shard uint32, s *selection) error {
	counts := func(o *candidate) bool { return o.state != unindexed }
	mayIgnore := r.options.IgnoreSegment != nil && r.options.Tenant == "" && !r.options.DryRun
	for _, o := range s.compared() {
		if o.letter == "" || s.chosen(o) || !r.options.asked(o.object) {
			continue
		}
		inResult := slices.ContainsFunc(o.rivals, counts) || slices.ContainsFunc(o.holds, func(l *lot) bool {
			return slices.ContainsFunc(l.similar, func(other similar) bool { return counts(other.in) && other.answer() != copies.No })
		})
		if mayIgnore && inResult && s.complete(o) {
			if err := r.options.IgnoreSegment(ctx, shard, o.block.Id); err != nil {
				return err
			}
		} else if s.decision == SkipOverlapping && s.judge(o).Verdict == Overlapping {
			o.reject(Refused, "the segment is overlapping, but its dead letter would add it: to skip it, first move "+
				o.letter+" out of the bucket; to keep its profiles, use -overlapping add")
		}
	}
	return nil
}

// add adds blocks to the index, and rejects those that it does not list afterwards.
func (r *run) add(ctx context.Context, shard uint32, missing []*candidate) error {
	for some := range slices.Chunk(missing, r.options.Concurrency) {
		blocks := make([]*metastorev1.BlockMeta, len(some))
		for i, o := range some {
			// The footer has the deleted services too, so the index has the block rewritten without them.
			if o.footer == nil { // The catch-up has removed the block for a result that was then refused.
				footer, err := blockobject.Read(ctx, r.bucket, o.entry.Name)
				if errors.Is(err, objects.ErrUnreadable) {
					footer, err = o.block, nil
				}
				if err != nil {
					return err
				}
				o.footer = footer
			}
			blocks[i] = o.footer
		}
		refusals, err := r.index.Add(ctx, blocks)
		if err != nil {
			return err
		}
		for _, o := range some {
			if reason, refused := refusals[o.footer]; refused {
				r.facts.noteRefusal(o.object, reason)
			}
		}
	}
	for tenant, some := range byOwner(missing) {
		if err := r.lookUp(ctx, tenant, shard, some); err != nil {
			return err
		}
	}
	for _, o := range missing {
		if !o.indexed() {
			o.reject(Tombstoned, "the block was submitted to the index, but is not listed there: "+
				"the block is scheduled for deletion, is older than its tenant's deletion, or was compacted; "+
				"the index accepts a compacted block again only 25 hours after its compaction, not counting downtime")
		}
	}
	return nil
}

// byOwner groups blocks by their tenant, which is empty for segments.
func byOwner(all []*candidate) map[string][]*object {
	groups := map[string][]*object{}
	for _, o := range all {
		tenant := blockobject.Tenant(o.block)
		groups[tenant] = append(groups[tenant], o.object)
	}
	return groups
}
