package rebuild

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/skerrydb/skerry/cmd/internal/migrate/copies"
	"github.com/skerrydb/skerry/internal/profileids"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// lot is a set of one tenant's profiles that are all in exactly the same blocks. There are few lots, because compaction
// takes whole blocks.
type lot struct {
	// service is one of the lot's services, for messages. profiles is 0 if the profiles were not read.
	service  datasetKey
	profiles int
	// holders have the profiles. keepers are the holders, and those similar blocks that may have taken their place. The
	// index needs one keeper of each lot.
	holders, keepers []*object
	similar          []similar
	// promised is set once the selection has a keeper for the lot, and must not lose it again.
	promised bool
}

// readAhead is the number of one service's datasets that are read concurrently.
const readAhead = 4

// sharing finds out which blocks of a shard have which profiles.
type sharing struct {
	*run
	cover cover

	mu   sync.Mutex
	lots map[string]*lot
}

// findLots compares each block in doubt with the blocks that overlap it in time, and sets the lots and rivals of all these
// blocks. It reads no dataset that overlaps nothing, or that is beside no block in doubt.
func (r *run) findLots(ctx context.Context, all []*object) (compared []*object, lots []*lot, err error) {
	s := &sharing{run: r, cover: newCover(all), lots: map[string]*lot{}}
	wanted, services := map[*metastorev1.Dataset]bool{}, map[datasetKey]bool{}
	for i, o := range all {
		o.number = i
		o.doubted = s.doubts(o)
		if !o.doubted {
			continue
		}
		o.compared = true
		for _, dataset := range o.block.Datasets {
			for _, other := range s.cover.beside(o, dataset) {
				other.of.compared = true
				wanted[dataset] = true
				wanted[other.dataset] = true
				services[datasetOf(o.block, dataset)] = true
			}
		}
	}
	err = each(ctx, min(r.options.Concurrency, comparedMax), slices.Collect(maps.Keys(services)),
		func(ctx context.Context, service datasetKey) error {
			return s.sweep(ctx, filter(s.cover[service], func(in span) bool { return wanted[in.dataset] }))
		})
	if err != nil {
		return nil, nil, err
	}
	compared = filter(all, func(o *object) bool { return o.compared })
	s.compareTimes(compared)
	for _, o := range compared {
		for _, dataset := range profileDatasets(o.block) {
			if !wanted[dataset] && !o.unreadable {
				s.note(lot{service: datasetOf(o.block, dataset), holders: []*object{o}, keepers: []*object{o}})
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(s.lots)) {
		lots = append(lots, s.lots[key])
	}
	noteDrops(lots)
	for _, l := range lots {
		l.link()
	}
	return compared, lots, nil
}

// doubts reports whether a block may have to enter or leave the index. After a recovery the groups' states are of
// different times, so the index may list a result beside its sources.
func (s *sharing) doubts(o *object) bool {
	if !o.counts() || s.options.Restored == nil {
		return !o.counts()
	}
	return o.level() == 0 || o.removal != nil || slices.ContainsFunc(s.cover.around(o, profileDatasets(o.block)), o.precedes)
}

// loaded is a dataset with its profiles. done marks the profiles that are in a lot.
type loaded struct {
	span
	profiles copies.Profiles
	done     []bool
}

// sweep reads each of one service's datasets once, in the order of their start. It keeps a dataset in memory only until
// no later one can overlap it.
func (s *sharing) sweep(ctx context.Context, spans []span) error {
	var open []*loaded
	for len(spans) > 0 {
		n := min(len(spans), readAhead, s.options.Concurrency)
		for _, next := range spans[:n] {
			open = append(open, &loaded{span: next})
		}
		spans = spans[n:]
		if err := each(ctx, n, open[len(open)-n:], s.load); err != nil {
			return err
		}
		slices.SortFunc(open, func(a, b *loaded) int { return cmp.Compare(a.of.number, b.of.number) })
		ended := func(d *loaded) bool { return len(spans) == 0 || d.dataset.MaxTime < spans[0].dataset.MinTime }
		for _, d := range filter(open, ended) {
			s.divide(d, open)
		}
		open = slices.DeleteFunc(open, ended)
	}
	return nil
}

func (s *sharing) load(ctx context.Context, d *loaded) (err error) {
	err = profileids.ErrUnreadable
	if !d.of.absent {
		d.profiles, err = s.profiles(ctx, d.of, d.dataset)
	}
	if errors.Is(err, objects.ErrNotFound) && d.of.indexed && s.options.Restored != nil {
		return fmt.Errorf("%w; the object was deleted during the scan: make sure that the old cluster is stopped", err)
	}
	d.done = make([]bool, len(d.profiles))
	if !unreadable(err) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	d.of.unreadable = true
	if errors.Is(err, objects.ErrNotFound) && !d.of.counts() {
		d.of.bar(Gone, "")
	}
	return nil
}

// divide puts the profiles of a dataset into lots, and with them all profiles of the same series and time in the open datasets.
func (s *sharing) divide(d *loaded, open []*loaded) {
	type found struct {
		copies.Profile
		in *object
	}
	var all []found
	for i, p := range d.profiles {
		if d.done[i] {
			continue
		}
		all = all[:0]
		for _, other := range open {
			from, to := other.profiles.Around(p)
			for at := from; at < to; at++ {
				other.done[at] = true
				all = append(all, found{other.profiles[at], other.of})
			}
		}
		slices.SortStableFunc(all, func(a, b found) int { return copies.Compare(a.Profile, b.Profile) })
		l := lot{service: datasetOf(d.of.block, d.dataset), profiles: 1}
		for at, f := range all {
			l.holders = append(l.holders, f.in)
			if at+1 < len(all) && all[at+1].Profile == f.Profile {
				continue
			}
			l.holders = slices.Compact(l.holders)
			l.keepers = slices.Clone(l.holders)
			for _, other := range all {
				l.noteSimilar(other.in, f.Likeness(other.Profile))
			}
			s.note(l)
			l.holders, l.similar = nil, nil
		}
	}
}

// noteSimilar notes a block that has a profile with the series and time of the lot's, if a holder may be its source.
func (l *lot) noteSimilar(in *object, likeness copies.Likeness) {
	if slices.Contains(l.holders, in) || !slices.ContainsFunc(l.holders, func(o *object) bool { return o.precedes(in) }) {
		return
	}
	at, known := slices.BinarySearchFunc(l.similar, in, func(s similar, o *object) int { return s.in.number - o.number })
	if !known {
		l.similar = slices.Insert(l.similar, at, similar{in: in})
	}
	l.similar[at].likeness = max(l.similar[at].likeness, likeness)
}

// note adds profiles to the lot that has the same tenant and blocks.
func (s *sharing) note(l lot) {
	key := make([]byte, 0, 64)
	for _, blocks := range [][]*object{l.holders, l.keepers} {
		key = binary.AppendUvarint(key, uint64(len(blocks)))
		for _, o := range blocks {
			key = binary.AppendUvarint(key, uint64(o.number))
		}
	}
	key = binary.AppendUvarint(key, uint64(len(l.similar)))
	for _, s := range l.similar {
		key = append(binary.AppendUvarint(key, uint64(s.in.number)), byte(s.likeness))
	}
	key = append(key, l.service.tenant...)
	s.mu.Lock()
	defer s.mu.Unlock()
	if known := s.lots[string(key)]; known != nil {
		known.profiles += l.profiles
		return
	}
	s.lots[string(key)] = new(l)
}

// link enters a lot in its blocks, and makes its holders rivals. If two segments hold the lot, a client has sent it twice.
// Each result then has its copy from one of them: the oldest that is not older than the result's first source. Only the
// holders of the same copy are rivals.
func (l *lot) link() {
	for _, o := range l.keepers {
		o.keeps = append(o.keeps, l)
	}
	for _, o := range l.holders {
		o.holds = append(o.holds, l)
	}
	results := filter(l.holders, func(o *object) bool { return o.level() > 0 })
	segments := filter(l.holders, func(o *object) bool { return o.level() == 0 })
	source := func(result *object) int {
		return max(0, slices.IndexFunc(segments, func(o *object) bool { return o.location.ID.Time() >= result.location.ID.Time() }))
	}
	for i, result := range results {
		for _, other := range results[:i] {
			if source(other) == source(result) {
				oppose(result, other)
			}
		}
		if len(segments) > 0 {
			oppose(result, segments[source(result)])
		}
	}
}

// oppose makes two blocks rivals, unless the index lists both and neither is in doubt.
func oppose(a, b *object) {
	shorter, other := a.rivals, b
	if len(b.rivals) < len(shorter) {
		shorter, other = b.rivals, a
	}
	if (a.doubted || b.doubted) && !slices.Contains(shorter, other) {
		a.rivals = append(a.rivals, b)
		b.rivals = append(b.rivals, a)
	}
}

// compareTimes stands in for the comparison of blocks whose profiles cannot be read. A block that lies within a result is
// its rival. The result also keeps the block's profiles, but only if the block itself is unreadable. So times never cost
// a profile that could be read, without the operator's word.
func (s *sharing) compareTimes(compared []*object) {
	if !slices.ContainsFunc(compared, func(o *object) bool { return o.unreadable }) {
		return
	}
	type part struct {
		of     *object
		tenant string
	}
	keepers := map[part][]*object{}
	for _, o := range compared {
		for tenant, datasets := range o.byTenant() {
			for _, result := range s.cover.around(o, datasets) {
				if !s.mayComeFrom(result, o) {
					continue
				}
				oppose(o, result)
				// The profiles of a withheld object can be compared later, so times must not settle that it can go.
				if !o.unreadable || o.withheld != nil || o.absent || result.absent {
					continue
				}
				keepers[part{o, tenant}] = append(keepers[part{o, tenant}], result)
				if o.indexed && o.firstSourceOf(result) { // If the source has to stay, the result's job has not completed.
					keepers[part{result, tenant}] = append(keepers[part{result, tenant}], o)
				}
			}
		}
	}
	for _, o := range filter(compared, func(o *object) bool { return o.unreadable }) {
		s.findUnproven(o)
		for tenant, datasets := range o.byTenant() {
			s.note(lot{service: datasetOf(o.block, datasets[0]), holders: []*object{o}, keepers: append(keepers[part{o, tenant}], o)})
		}
	}
}

// findUnproven sets object.unproven for an unreadable block, and for the blocks that overlap it in time.
func (s *sharing) findUnproven(o *object) {
	if o.absent {
		return
	}
	seen := map[*object]bool{}
	for _, dataset := range profileDatasets(o.block) {
		for _, other := range s.cover.beside(o, dataset) {
			if other.of.absent || seen[other.of] {
				continue
			}
			seen[other.of] = true
			o.unproven = append(o.unproven, other.of)
			if !other.of.unreadable { // An unreadable block has its own call.
				other.of.unproven = append(other.of.unproven, o)
			}
		}
	}
}

// mayComeFrom reports whether times must decide if a result has the profiles of a block that lies within it.
func (s *sharing) mayComeFrom(result, o *object) bool {
	switch {
	case !o.unreadable && !result.unreadable, !o.doubted && !result.doubted, result.location.ID.Time() > o.location.ID.Time():
		return false
	case result.level() == o.level() && !o.precedes(result):
		return o.unreadable && !o.indexed
	case o.indexed && result.indexed: // If the backup has both, the result has not replaced the block.
		return result.entry.Modified.After(s.options.Restored.At)
	}
	return true
}

func unreadable(err error) bool {
	return errors.Is(err, profileids.ErrUnreadable) || errors.Is(err, objects.ErrNotFound)
}
