package rebuild

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"

	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/copies"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file keeps failed uploads out of the index (invariant retries-count-once). A bucket may store a segment after its
// writer has given up. The clients retry, and their pushes reach any shard. So a segment that nobody vouches for is held
// back until all shards are done, and is then compared with the whole index.

const retriedText = "its pushes were retried, and other blocks have them"

// newcomer is a block that the run has chosen. The index lacks it in a dry run, and while it is young.
type newcomer struct {
	minTime, maxTime int64
	indexed          bool
}

// mayHaveFailed reports whether a segment may be a failed upload. One with a dead letter was acknowledged.
func (s *selection) mayHaveFailed(o *candidate) bool {
	unclaimed := o.level() == 0 && !o.listed && o.state == unindexed && o.letter == "" && !s.options.young(o.object)
	readable := !o.unreadable && slices.ContainsFunc(o.block.Datasets, profileids.Has)
	return unclaimed && readable && !o.rejected() && s.options.selected(o.object) && !s.options.Doubtful
}

// holdsBack reports whether a chosen segment waits for settleHeld. One that replaces an indexed block does not.
func (s *selection) holdsBack(o *candidate) bool {
	replaced := func(rival *candidate) bool { return rival.listed && !s.chosen(rival) }
	return s.chosen(o) && s.mayHaveFailed(o) && !slices.ContainsFunc(o.rivals, replaced)
}

// replacesResult reports whether a chosen segment has profiles of a usable result that was not chosen. Those were compacted, and so
// acknowledged. This happens if one of a job's results is missing, so that all its sources are needed.
func (s *selection) replacesResult(o *candidate) bool {
	return slices.ContainsFunc(o.rivals, func(r *candidate) bool { return o.precedes(r) && !s.chosen(r) && !r.rejected() })
}

func (s *selection) isNew(o *candidate) bool { return s.chosen(o) && !o.listed && o.state != expired }

func (r *run) noteComing(s *selection) {
	for _, o := range filter(s.all, s.isNew) {
		if !o.rejected() && !s.holdsBack(o) && (r.options.selected(o.object) || o.letter != "") {
			r.coming[o.location] = newcomer{o.block.MinTime, o.block.MaxTime, o.indexed()}
		}
	}
}

// excuseRetries spares the operator the decision about the overlapping segments that have only retried pushes.
func (r *run) excuseRetries(ctx context.Context, s *selection) error {
	segments := filter(s.all, func(o *candidate) bool { return s.mayHaveFailed(o) && !s.complete(o) })
	if len(segments) == 0 {
		return nil
	}
	pushes, err := r.findPushes(ctx, segments, filter(s.all, s.isNew))
	if err != nil {
		return err
	}
	for i, o := range segments {
		if !slices.ContainsFunc(pushes[i], func(p *copies.Pushes) bool { return !p.Counted() || !p.Proven() }) {
			for _, l := range filter(o.holds, s.lacks) {
				l.retried = true
			}
		}
	}
	return nil
}

// findPushes compares segments with each other, with the index, with the run's newcomers, and with some more blocks.
func (r *run) findPushes(ctx context.Context, segments, more []*candidate) ([][]*copies.Pushes, error) {
	unindexed, err := r.unindexedBeside(ctx, segments)
	if err != nil {
		return nil, err
	}
	beside := newCover(append(unindexed, more...))
	search := copies.Search{
		Bucket: paced{r}, Services: min(r.options.Concurrency, comparedMax), Reads: max(1, r.options.Concurrency/comparedMax),
		Unavailable: unavailable,
		Blocks: func(ctx context.Context, service copies.Service, from, to int64) ([]*metastorev1.BlockMeta, error) {
			blocks, err := r.index.Query(ctx, service, from, to)
			for _, s := range beside.between(datasetKey{service.Tenant, service.Name}, from, to) {
				blocks = append(blocks, s.of.block)
			}
			return blocks, err
		},
	}
	blocks := make([]*metastorev1.BlockMeta, len(segments))
	for i, o := range segments {
		blocks[i] = o.block
	}
	return search.Run(ctx, blocks)
}

func unavailable(err error) bool {
	return errors.Is(err, objects.ErrNotFound) || errors.Is(err, objects.ErrUnreadable)
}

// paced reads the bucket at Options.Rate.
type paced struct{ *run }

func (p paced) GetRange(ctx context.Context, name string, offset, length int64) ([]byte, int64, error) {
	if err := p.pace(ctx); err != nil {
		return nil, 0, err
	}
	return p.bucket.GetRange(ctx, name, offset, length)
}

// unindexedBeside reads the footers of the newcomers that the index lacks, if their times overlap one of the segments.
func (r *run) unindexedBeside(ctx context.Context, segments []*candidate) (found []*candidate, err error) {
	var starts, ends []int64
	for _, o := range segments {
		starts, ends = append(starts, o.block.MinTime), append(ends, o.block.MaxTime)
	}
	slices.Sort(starts)
	slices.Sort(ends)
	for location, n := range r.coming {
		started := sort.Search(len(starts), func(i int) bool { return starts[i] > n.maxTime })
		ended, _ := slices.BinarySearch(ends, n.minTime)
		if !n.indexed && started > ended {
			found = append(found, &candidate{object: &object{location: location}})
		}
	}
	err = each(ctx, r.options.Concurrency, found, func(ctx context.Context, o *candidate) (err error) {
		if o.block, err = blockobject.Read(ctx, paced{r}, o.location.Name()); unavailable(err) {
			return nil
		}
		return err
	})
	return filter(found, func(o *candidate) bool { return o.block != nil }), err
}

// settleHeld adds those of the held segments that are needed, and reports them all.
func (r *run) settleHeld(ctx context.Context) error {
	a := &attempts{run: r, taken: make([]bool, len(r.held))}
	slices.SortFunc(r.held, func(a, b *object) int { return a.location.ID.Compare(b.location.ID) })
	for i, o := range r.held {
		a.segments = append(a.segments, &candidate{object: o, number: i})
	}
	var err error
	if a.pushes, err = r.findPushes(ctx, a.segments, nil); err != nil {
		return err
	}
	findings, stakes := a.choose()
	if !r.options.DryRun {
		if err := r.addHeld(ctx, filter(a.segments, func(o *candidate) bool { return a.taken[o.number] })); err != nil {
			return err
		}
	}
	r.update(func(c *Counts) {
		c.OverlapDoubles += stakes.OverlapDoubles
		c.OverlapLoses += stakes.OverlapLoses
	})
	for i, o := range a.segments {
		f := findings[i]
		switch {
		case o.indexed():
			f.Verdict = Added
		case o.rejection.verdict == Tombstoned && r.options.Restored != nil && !o.doomed: // No other block has its profiles.
			f.Verdict, f.Detail = Refused, o.rejection.reason
		case o.rejected():
			f.Verdict, f.Detail = o.rejection.verdict, o.rejection.reason
		}
		r.report(f)
	}
	return nil
}

func (r *run) addHeld(ctx context.Context, segments []*candidate) error {
	byShard := map[uint32][]*candidate{}
	for _, o := range segments {
		byShard[o.location.Shard] = append(byShard[o.location.Shard], o)
	}
	for _, shard := range slices.Sorted(maps.Keys(byShard)) {
		if err := r.mayChange(ctx); err != nil {
			return err
		}
		if err := r.add(ctx, shard, byShard[shard]); err != nil {
			return fmt.Errorf("shard %d: %w", shard, err)
		}
	}
	return nil
}

// attempts decides which of the held segments are added. It does no I/O.
type attempts struct {
	*run
	// segments is sorted by age, the oldest first. pushes and taken have the same order.
	segments []*candidate
	pushes   [][]*copies.Pushes
	taken    []bool
}

// counted reports whether the index has some pushes, or gets them from another segment than the given one.
func (a *attempts) counted(p *copies.Pushes, without int) bool {
	return p.Counted() || slices.ContainsFunc(p.Segments, func(i int) bool { return i != without && a.taken[i] })
}

// split divides a segment's pushes into those that count without it, and its own. Unproven ones are among both.
func (a *attempts) split(o *candidate) (shared, own []*copies.Pushes) {
	for _, p := range a.pushes[o.number] {
		counted := a.counted(p, o.number)
		if counted {
			shared = append(shared, p)
		}
		if !counted || !p.Proven() {
			own = append(own, p)
		}
	}
	return shared, own
}

// order returns the segments, the newest first, but those at the end whose pushes are all in others.
//
// With s1={p,q}, s2={p,r} and s3={q,t} the order is s3, s2, s1, so s1 is left out. With s1={p,q} and s2={p} it is s1, s2.
func (a *attempts) order() []*candidate {
	for i := range a.taken {
		a.taken[i] = true
	}
	for i, o := range a.segments {
		_, own := a.split(o)
		a.taken[i] = len(own) > 0
	}
	return slices.SortedFunc(slices.Values(a.segments), func(x, y *candidate) int {
		return cmp.Or(falseFirst(a.taken[y.number], a.taken[x.number]), y.number-x.number)
	})
}

// choose marks the segments to take. It returns their findings, and what is at stake if the operator must decide.
func (a *attempts) choose() (findings []Finding, stakes Counts) {
	order := a.order()
	clear(a.taken)
	findings = make([]Finding, len(order))
	for _, o := range order {
		shared, own := a.split(o)
		f := Finding{Verdict: Missing, Object: o.entry.Name}
		f.Unproven = len(shared)+len(own) > len(a.pushes[o.number])
		switch {
		case len(shared) == 0:
		case len(own) == 0:
			f.Verdict, f.Detail = Repeated, retriedText
		case a.options.Overlapping == AddOverlapping || !f.Unproven && a.mayHaveHadBoth(o, shared):
			f.Detail = fmt.Sprintf("%d of its profiles are also in %s, and count twice", countPushes(shared), a.holders(o, shared))
		default:
			f.Verdict = Overlapping
			f.Detail = fmt.Sprintf("some of its pushes were retried: adding it doubles %d of the profiles in %s; skipping it loses %d",
				countPushes(shared), a.holders(o, shared), countPushes(own))
			if f.Unproven {
				f.Detail += "; the retries are not proven, and may be the pushes of other instances"
			}
			if a.options.Overlapping == Undecided && !a.checks {
				stakes.OverlapDoubles += countPushes(shared)
				stakes.OverlapLoses += countPushes(own)
			}
		}
		a.taken[o.number] = f.Verdict == Missing
		findings[o.number] = f
	}
	return findings, stakes
}

// mayHaveHadBoth reports whether the lost index probably had a segment beside the other attempts of some of its pushes
// (invariant retries-keep-both). An index that was not lost never had the segment, and neither did a newer backup.
func (a *attempts) mayHaveHadBoth(o *candidate, shared []*copies.Pushes) bool {
	restored := a.options.Restored
	if o.standsIn || restored != nil && !o.entry.Modified.Before(restored.At) {
		return true
	}
	return !slices.ContainsFunc(shared, func(p *copies.Pushes) bool {
		_, isNew := a.coming[p.In]
		return p.Weakest < copies.Same || restored == nil && p.Counted() && !isNew
	})
}

// holders names the blocks that have the shared pushes of a segment.
func (a *attempts) holders(o *candidate, shared []*copies.Pushes) string {
	var ids []string
	for _, p := range shared {
		if p.Counted() {
			ids = append(ids, p.In.ID.String())
		}
		for _, i := range filter(p.Segments, func(i int) bool { return i != o.number && a.taken[i] }) {
			ids = append(ids, a.segments[i].block.Id)
		}
	}
	return firstFew(ids)
}

func countPushes(all []*copies.Pushes) (n uint64) {
	for _, p := range all {
		n += uint64(p.Profiles)
	}
	return n
}
