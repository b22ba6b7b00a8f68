package copies

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// queryRange is the time within which the datasets of one query start. It bounds the size of responses.
const queryRange = 10 * time.Minute

// Service names the datasets that may share profiles.
type Service struct{ Tenant, Name string }

// ServiceOf returns the service of a block's dataset.
func ServiceOf(block *metastorev1.BlockMeta, dataset *metastorev1.Dataset) Service {
	return Service{block.StringAt(dataset.GetTenant()), block.StringAt(dataset.GetName())}
}

// Selector returns the selector with which queries find the service.
func (s Service) Selector() string { return fmt.Sprintf("{service_name=%q}", s.Name) }

// Search finds other attempts of the pushes in unindexed segments. An upload that seems to fail may still be stored.
// Its clients then retry, perhaps with a new id and in another shard, but with the same series, time and contents.
type Search struct {
	Bucket profileids.Ranger
	// Blocks returns at least those blocks that count, and have a service's data in a range of Unix milliseconds.
	Blocks func(ctx context.Context, service Service, from, to int64) ([]*metastorev1.BlockMeta, error)
	// Unavailable reports whether an error concerns only one object. Such an object proves nothing, and any other error
	// ends the search.
	Unavailable func(error) bool
	// Services limits the services that are compared concurrently, and Reads the concurrent reads of each.
	Services, Reads int
	// Estimate reads no contents, and trusts every id. That is cheaper, but only good enough for a warning.
	Estimate bool
}

// Pushes describes profiles that have their attempts in the same places.
type Pushes struct {
	// Segments has the positions of the segments with an attempt, in ascending order.
	Segments []int
	// Profiles leaves out the datasets that were not read.
	Profiles int
	// Likeness is that of the most similar profile of the blocks that count. Unless it is Different, In has that profile.
	Likeness Likeness
	In       blockobject.Location
	// Weakest is the least likeness between the attempts. Clients retry with a new id, and distributors with the same.
	Weakest Likeness
}

// Counted reports whether a block that counts seems to have an attempt.
func (p Pushes) Counted() bool { return p.Likeness >= SameTotal }

// Proven reports whether the attempts are known to be equal. Only then may one be left out for another.
func (p Pushes) Proven() bool { return p.Weakest >= SameContent }

// part is a dataset of a block.
type part struct {
	*metastorev1.Dataset
	at blockobject.Location
	// segment is the position of the block among the segments, or noSegment.
	segment int
	// profiles is set while the dataset's service is compared.
	profiles     Profiles
	withContents bool
}

// slotsOf returns the profiles of some datasets, by the hash of their series and time.
func slotsOf(parts []*part) map[uint64][]Held[*part] {
	all := map[uint64][]Held[*part]{}
	for _, d := range parts {
		for _, p := range d.profiles {
			all[p.slot] = append(all[p.slot], Held[*part]{p, d})
		}
	}
	return all
}

const noSegment = -1

// push is what is known of the attempts of one profile.
type push struct {
	first Profile
	Pushes
}

// Run returns the pushes of each segment. It keeps only the segments' profiles in memory, and those with the same
// series and times.
//
// Attempts have the same time, so a dataset that overlaps no other has none elsewhere. It is read only if its segment
// shares other pushes, to count what the segment has of its own.
func (s Search) Run(ctx context.Context, segments []*metastorev1.BlockMeta) ([][]*Pushes, error) {
	parts, compared := map[Service][]*part{}, map[blockobject.Location]bool{}
	for i, segment := range segments {
		compared[locationOf(segment)] = true
		for _, dataset := range segment.GetDatasets() {
			if service := ServiceOf(segment, dataset); service.Name != "" {
				parts[service] = append(parts[service], &part{Dataset: dataset, at: locationOf(segment), segment: i})
			}
		}
	}
	found := &tally{alike: map[string]*Pushes{}, bySegment: make([][]*Pushes, len(segments))}
	var lone []*part
	err := each(ctx, s.Services, slices.Collect(maps.Keys(parts)), func(ctx context.Context, service Service) error {
		others, err := s.overlapping(ctx, service, parts[service])
		if err != nil {
			return err
		}
		others = slices.DeleteFunc(others, func(d *part) bool { return compared[d.at] })
		crowded, alone := splitLone(parts[service], others)
		pushes, err := s.pushes(ctx, crowded, others)
		found.add(pushes)
		found.mu.Lock()
		defer found.mu.Unlock()
		lone = append(lone, alone...)
		return err
	})
	if err != nil {
		return nil, err
	}
	var counted []*part
	for _, d := range lone {
		if slices.ContainsFunc(found.bySegment[d.segment], (*Pushes).shared) {
			counted = append(counted, d)
		} else {
			found.add([]push{unread(d)})
		}
	}
	return found.bySegment, each(ctx, s.Services*s.Reads, counted, func(ctx context.Context, d *part) error {
		pushes, err := s.pushes(ctx, []*part{d}, nil)
		found.add(pushes)
		return err
	})
}

func (p *Pushes) shared() bool { return p.Counted() || len(p.Segments) > 1 }

func unread(d *part) push { return push{Pushes: Pushes{Segments: []int{d.segment}}} }

// tally groups the pushes that have their attempts in the same places.
type tally struct {
	mu        sync.Mutex
	alike     map[string]*Pushes
	bySegment [][]*Pushes
}

func (t *tally) add(pushes []push) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, p := range pushes {
		key := fmt.Sprint(p.Segments, p.Likeness, p.In, p.Weakest)
		if t.alike[key] != nil {
			t.alike[key].Profiles += p.Profiles
			continue
		}
		t.alike[key] = new(p.Pushes)
		for _, i := range p.Segments {
			t.bySegment[i] = append(t.bySegment[i], t.alike[key])
		}
	}
}

// splitLone divides the segments' datasets of a service by whether they overlap another dataset in time.
func splitLone(parts, others []*part) (crowded, lone []*part) {
	all := slices.Concat(parts, others)
	slices.SortFunc(all, func(a, b *part) int { return cmp.Compare(a.MinTime, b.MinTime) })
	reach := int64(math.MinInt64)
	for i, d := range all {
		switch {
		case d.segment == noSegment:
		case d.MinTime <= reach, i+1 < len(all) && all[i+1].MinTime <= d.MaxTime:
			crowded = append(crowded, d)
		default:
			lone = append(lone, d)
		}
		reach = max(reach, d.MaxTime)
	}
	return crowded, lone
}

// pushes returns the pushes in the segments' datasets of one service, and one for each dataset that cannot be read.
func (s Search) pushes(ctx context.Context, parts, others []*part) (pushes []push, err error) {
	if err := s.read(ctx, parts, nil); err != nil {
		return nil, err
	}
	slots := slotsOf(parts)
	wanted := func(p Profile) bool { return slots[p.slot] != nil }
	if err := s.read(ctx, others, wanted); err != nil {
		return nil, err
	}
	all := slices.Concat(parts, others)
	// The ids break a tie, so that the result does not depend on the order of a response.
	slices.SortFunc(all, func(a, b *part) int { return cmp.Or(a.segment-b.segment, b.at.ID.Compare(a.at.ID)) })
	var unsettled []*part
	for _, slot := range slotsOf(all) {
		for _, d := range Unsettled(slot) {
			if !d.withContents && !s.Estimate {
				d.withContents = true
				unsettled = append(unsettled, d)
			}
		}
	}
	err = s.read(ctx, unsettled, wanted)
	for _, slot := range slotsOf(all) {
		pushes = append(pushes, s.match(slot)...)
	}
	for _, d := range parts {
		if d.profiles == nil {
			pushes = append(pushes, unread(d))
		}
		d.profiles = nil
	}
	return pushes, err
}

func (s Search) read(ctx context.Context, parts []*part, keep func(Profile) bool) error {
	return each(ctx, s.Reads, parts, func(ctx context.Context, d *part) (err error) {
		d.profiles, err = Read(ctx, s.Bucket, d.at.Name(), d.Dataset, d.withContents, keep)
		if errors.Is(err, profileids.ErrUnreadable) || s.Unavailable(err) {
			return nil
		}
		return err
	})
}

// match divides the profiles of one series and time into pushes. Those of the blocks that count come first.
//
// A retry comes after the segment of its first attempt has ended. So equal contents in one segment are different
// pushes, such as those of idle instances. An equal profile elsewhere may then be a third instance's, and contents
// prove nothing.
func (s Search) match(slot []Held[*part]) (pushes []push) {
	idle := slices.ContainsFunc(slot, func(p Held[*part]) bool {
		twin := func(other Held[*part]) bool { return other.In == p.In && p.Likeness(other.Profile) == SameContent }
		return p.In.at.Kind == blockobject.Segment && slices.ContainsFunc(slot, twin)
	})
	var counting []Held[*part]
	for _, attempt := range slot {
		if idle {
			attempt.content = 0
		}
		attempt.randomID = attempt.randomID || s.Estimate
		segment := attempt.In.segment
		if segment == noSegment {
			counting = append(counting, attempt)
			continue
		}
		var closest *push
		likeness := SameTime
		for i, p := range pushes {
			if l := attempt.Likeness(p.first); l > likeness && !slices.Contains(p.Segments, segment) {
				closest, likeness = &pushes[i], l
			}
		}
		if closest == nil {
			pushes = append(pushes, firstPush(attempt, counting))
			continue
		}
		closest.Segments = append(closest.Segments, segment)
		closest.Weakest = min(closest.Weakest, likeness)
	}
	return pushes
}

// firstPush returns the push of a first attempt, with the most similar profile of the blocks that count.
func firstPush(attempt Held[*part], counting []Held[*part]) push {
	p := push{attempt.Profile, Pushes{Segments: []int{attempt.In.segment}, Profiles: 1, Weakest: Same}}
	for _, other := range counting {
		if likeness := attempt.Likeness(other.Profile); likeness > p.Likeness {
			p.Likeness, p.In = likeness, other.In.at
		}
	}
	if p.Counted() {
		p.Weakest = p.Likeness
	}
	return p
}

// overlapping returns the datasets of the blocks that count whose times overlap one of the given datasets, each once.
func (s Search) overlapping(ctx context.Context, service Service, parts []*part) (others []*part, err error) {
	slices.SortFunc(parts, func(a, b *part) int { return cmp.Compare(a.MinTime, b.MinTime) })
	type place struct {
		at     blockobject.Location
		offset uint64
	}
	seen := map[place]bool{}
	for len(parts) > 0 {
		from, to, n := parts[0].MinTime, parts[0].MaxTime, 1
		for ; n < len(parts) && parts[n].MinTime-from < queryRange.Milliseconds(); n++ {
			to = max(to, parts[n].MaxTime)
		}
		blocks, err := s.Blocks(ctx, service, from, to)
		if err != nil {
			return nil, err
		}
		for _, block := range blocks {
			for _, dataset := range block.GetDatasets() {
				overlaps := func(d *part) bool { return d.MinTime <= dataset.MaxTime && dataset.MinTime <= d.MaxTime }
				if !profileids.Has(dataset) || ServiceOf(block, dataset) != service || !slices.ContainsFunc(parts[:n], overlaps) {
					continue
				}
				if p := (place{locationOf(block), dataset.TableOfContents[0]}); !seen[p] {
					seen[p] = true
					others = append(others, &part{Dataset: dataset, at: p.at, segment: noSegment})
				}
			}
		}
		parts = parts[n:]
	}
	return others, nil
}

func locationOf(block *metastorev1.BlockMeta) blockobject.Location {
	id, _ := metastorev1.ParseID(block.GetId()) // No object has the zero id.
	return blockobject.Of(block.TenantName(), block.GetShard(), block.GetCompactionLevel(), id)
}

// each calls a function for every element, with a limit on the calls in flight. It stops at the first error.
func each[T any](ctx context.Context, limit int, all []T, do func(context.Context, T) error) error {
	group, running := errgroup.WithContext(ctx)
	group.SetLimit(limit)
	for _, one := range all {
		if running.Err() != nil {
			break
		}
		group.Go(func() error { return do(running, one) })
	}
	return cmp.Or(group.Wait(), context.Cause(ctx))
}
