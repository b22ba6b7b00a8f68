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
// Its clients then retry, perhaps with a new id and in another shard, but with the same series, time and total value.
type Search struct {
	Bucket profileids.Ranger
	// Blocks returns at least those blocks that count, and have a service's data in a range of Unix milliseconds.
	Blocks func(ctx context.Context, service Service, from, to int64) ([]*metastorev1.BlockMeta, error)
	// Unavailable reports whether an error concerns only one object. Such an object proves nothing, and any other error
	// ends the search.
	Unavailable func(error) bool
	// Services limits the services that are compared concurrently, and Reads the concurrent reads of each.
	Services, Reads int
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
	// NewIDs is set if the ids of the attempts differ. Clients retry with a new id, and distributors with the same.
	NewIDs bool
}

// Counted reports whether a block that counts has an attempt.
func (p Pushes) Counted() bool { return p.Likeness >= SameValue }

// part is a dataset of a block.
type part struct {
	*metastorev1.Dataset
	at blockobject.Location
	// segment is the position of the block among the segments, or noSegment.
	segment int
}

const noSegment = -1

// push is what is known of the attempts of one profile.
type push struct {
	first Profile
	Pushes
}

// Run returns the pushes of each segment. It keeps only the segments' profiles in memory.
//
// Attempts have the same time, so a dataset that overlaps no other has none elsewhere. It is read only if its segment
// shares other pushes, to count what the segment has of its own.
func (s Search) Run(ctx context.Context, segments []*metastorev1.BlockMeta) ([][]*Pushes, error) {
	parts, compared := map[Service][]part{}, map[blockobject.Location]bool{}
	for i, segment := range segments {
		compared[locationOf(segment)] = true
		for _, dataset := range segment.GetDatasets() {
			if service := ServiceOf(segment, dataset); service.Name != "" {
				parts[service] = append(parts[service], part{dataset, locationOf(segment), i})
			}
		}
	}
	found := &tally{alike: map[string]*Pushes{}, bySegment: make([][]*Pushes, len(segments))}
	var lone []part
	err := each(ctx, s.Services, slices.Collect(maps.Keys(parts)), func(ctx context.Context, service Service) error {
		others, err := s.overlapping(ctx, service, parts[service])
		if err != nil {
			return err
		}
		others = slices.DeleteFunc(others, func(d part) bool { return compared[d.at] })
		crowded, alone := splitLone(parts[service], others)
		pushes, err := s.pushes(ctx, crowded, alone, others)
		found.add(pushes)
		found.mu.Lock()
		defer found.mu.Unlock()
		lone = append(lone, alone...)
		return err
	})
	if err != nil {
		return nil, err
	}
	var counted []part
	for _, d := range lone {
		if slices.ContainsFunc(found.bySegment[d.segment], (*Pushes).shared) {
			counted = append(counted, d)
		} else {
			found.add([]push{unread(d)})
		}
	}
	return found.bySegment, each(ctx, s.Services*s.Reads, counted, func(ctx context.Context, d part) error {
		pushes, err := s.pushes(ctx, []part{d}, nil, nil)
		found.add(pushes)
		return err
	})
}

func (p *Pushes) shared() bool { return p.Counted() || len(p.Segments) > 1 }

func unread(d part) push { return push{Pushes: Pushes{Segments: []int{d.segment}}} }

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
		key := fmt.Sprint(p.Segments, p.Likeness, p.In, p.NewIDs)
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
func splitLone(parts, others []part) (crowded, lone []part) {
	all := slices.Concat(parts, others)
	slices.SortFunc(all, func(a, b part) int { return cmp.Compare(a.MinTime, b.MinTime) })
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
//
// Replicas without a label of their own share a series, and may all send at multiples of ten seconds. Totals of 3, 1 and 3
// for one time are then three pushes. Totals of 3 and 3 in one segment are two, because a retry comes after its first
// attempt's segment has ended. Once the service shows either, if only in a lone dataset, only equal ids prove a retry.
func (s Search) pushes(ctx context.Context, parts, lone, others []part) ([]push, error) {
	attempts, unreadable, err := s.read(ctx, parts)
	if err != nil || len(attempts) == 0 {
		return unreadable, err
	}
	pushes, replicas := group(attempts, SameValue)
	if !replicas {
		replicas, err = s.compare(ctx, others, pushes, SameValue)
	}
	if !replicas && err == nil && slices.ContainsFunc(pushes, func(p push) bool { return p.NewIDs }) {
		var rest []attempt
		rest, _, err = s.read(ctx, lone)
		_, replicas = group(rest, SameValue)
	}
	if replicas && err == nil {
		slices.SortStableFunc(attempts, func(a, b attempt) int { return Compare(a.Profile, b.Profile) })
		pushes, _ = group(attempts, Same)
		_, err = s.compare(ctx, others, pushes, Same)
	}
	return append(pushes, unreadable...), err
}

// attempt is a profile of a segment.
type attempt struct {
	Profile
	segment int
}

// read returns the profiles of some datasets, sorted so that similar ones are neighbours.
func (s Search) read(ctx context.Context, parts []part) (attempts []attempt, unreadable []push, err error) {
	var mu sync.Mutex
	err = each(ctx, s.Reads, parts, func(ctx context.Context, d part) error {
		profiles, err := Read(ctx, s.Bucket, d.at.Name(), d.Dataset)
		mu.Lock()
		defer mu.Unlock()
		for _, p := range profiles {
			attempts = append(attempts, attempt{p, d.segment})
		}
		if err != nil {
			unreadable = append(unreadable, unread(d))
		}
		return s.fatal(err)
	})
	slices.SortFunc(attempts, func(a, b attempt) int {
		return cmp.Or(cmp.Compare(a.slot, b.slot), cmp.Compare(a.value, b.value), a.segment-b.segment, cmp.Compare(a.id, b.id))
	})
	return attempts, unreadable, err
}

// group makes one push of the neighbours that are at least as alike as proof. It reports whether any are of replicas.
func group(attempts []attempt, proof Likeness) (pushes []push, replicas bool) {
	for i, a := range attempts {
		likeness := Different
		if i > 0 {
			likeness = a.Likeness(attempts[i-1].Profile)
		}
		if likeness == SameTime || likeness == SameValue && a.segment == attempts[i-1].segment {
			replicas = true
		}
		if likeness < proof {
			pushes = append(pushes, push{a.Profile, Pushes{Segments: []int{a.segment}, Profiles: 1}})
		} else if p := &pushes[len(pushes)-1]; a.segment != attempts[i-1].segment {
			p.Segments = append(p.Segments, a.segment)
			p.NewIDs = p.NewIDs || a.id != p.first.id
		}
	}
	return pushes, replicas
}

// compare looks for the pushes in datasets of the blocks that count. Its proof and result are those of group.
func (s Search) compare(ctx context.Context, others []part, pushes []push, proof Likeness) (replicas bool, err error) {
	var mu sync.Mutex
	err = each(ctx, s.Reads, others, func(ctx context.Context, d part) error {
		found, shows := map[*push]Likeness{}, false
		err := profileids.Each(ctx, s.Bucket, d.at.Name(), d.Dataset, func(row profileids.Row) {
			other := digest(row)
			at, _ := slices.BinarySearchFunc(pushes, other.slot, func(p push, slot uint64) int { return cmp.Compare(p.first.slot, slot) })
			for ; at < len(pushes) && pushes[at].first.slot == other.slot; at++ {
				likeness := other.Likeness(pushes[at].first)
				twin := d.at.Kind == blockobject.Segment && likeness >= SameValue && found[&pushes[at]] >= SameValue
				shows = shows || likeness == SameTime || twin
				if likeness < proof {
					likeness = SameTime
				}
				found[&pushes[at]] = max(found[&pushes[at]], likeness)
			}
		})
		if err != nil {
			return s.fatal(err)
		}
		mu.Lock()
		defer mu.Unlock()
		replicas = replicas || shows
		for p, likeness := range found {
			// The ids break a tie, so that the result does not depend on the order of the reads.
			if cmp.Or(cmp.Compare(likeness, p.Likeness), d.at.ID.Compare(p.In.ID)) > 0 {
				p.Likeness, p.In = likeness, d.at
			}
		}
		return nil
	})
	for i, p := range pushes {
		pushes[i].NewIDs = p.NewIDs || p.Likeness == SameValue
	}
	return replicas, err
}

// overlapping returns the datasets of the blocks that count whose times overlap one of the given datasets, each once.
func (s Search) overlapping(ctx context.Context, service Service, parts []part) (others []part, err error) {
	slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.MinTime, b.MinTime) })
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
				overlaps := func(d part) bool { return d.MinTime <= dataset.MaxTime && dataset.MinTime <= d.MaxTime }
				if !profileids.Has(dataset) || ServiceOf(block, dataset) != service || !slices.ContainsFunc(parts[:n], overlaps) {
					continue
				}
				if p := (place{locationOf(block), dataset.TableOfContents[0]}); !seen[p] {
					seen[p] = true
					others = append(others, part{dataset, p.at, noSegment})
				}
			}
		}
		parts = parts[n:]
	}
	return others, nil
}

func (s Search) fatal(err error) error {
	if errors.Is(err, profileids.ErrUnreadable) || s.Unavailable(err) {
		return nil
	}
	return err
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
