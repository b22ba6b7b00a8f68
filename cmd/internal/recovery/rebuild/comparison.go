package rebuild

import (
	"slices"
	"sync"

	"github.com/skerrydb/skerry/internal/profileids/copies"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// This file is step 2 of the decision: which blocks have the same profiles.

// candidate is a block with what the comparison has found out about it.
type candidate struct {
	*object
	// number is the block's position in comparison.all.
	number int
	// inDoubt is set if the comparison is made for this block's sake, compared if it is such a block or overlaps one,
	// and unreadable if its profiles cannot be read.
	inDoubt, compared, unreadable bool
	// lastResort marks a removed duplicate, or a result with the profiles of a removed block.
	lastResort bool
	// holds and keeps are the lots that have the block as a holder, and as a keeper.
	holds, keeps []*lot
	// rivals are the blocks that must not be indexed together with this one, because they share profiles with it.
	rivals []*candidate
	// unproven are the blocks that may share profiles with this one: their times overlap, and one of the two is
	// unreadable. Or they have equal totals, and the contents of one are unreadable.
	unproven []*candidate
}

// firstSourceOf reports whether a block has the level and id of a result's first source, whose time the result's id takes.
func (o *candidate) firstSourceOf(result *candidate) bool {
	return o.level()+1 >= result.level() && o.precedes(result) && o.location.ID.Time() == result.location.ID.Time()
}

// precedes reports whether a result comes later in compaction than the block. It then has a higher level, or it is a
// rewrite with a delete filter, which keeps the level and the id's time, and makes the object smaller.
func (o *candidate) precedes(result *candidate) bool {
	if o.level() != result.level() {
		return o.level() < result.level()
	}
	return o.rewritable && o.location.ID.Time() == result.location.ID.Time() && o.block.Size > result.block.Size
}

// comparison says which blocks of a shard have which profiles. It names the datasets that it wants, and
// run.readProfiles hands it their profiles.
type comparison struct {
	*facts
	// all has a candidate for each object. The cover has only those that take part.
	all   []*candidate
	cover cover
	// wanted is true for the datasets to read next, and false for those that were read before.
	wanted map[*metastorev1.Dataset]bool
	// byKey collects the lots, concurrently, and listLots puts them in order.
	mu    sync.Mutex
	byKey map[string]*lot
	lots  []*lot
}

func newComparison(f *facts, all []*object, takesPart func(*candidate) bool) *comparison {
	c := &comparison{facts: f, wanted: map[*metastorev1.Dataset]bool{}, byKey: map[string]*lot{}}
	for i, o := range all {
		c.all = append(c.all, &candidate{object: o, number: i})
	}
	c.cover = newCover(filter(c.all, takesPart))
	return c
}

// want puts a block in doubt. It asks for those of the given datasets that overlap others in time, and for those others.
func (c *comparison) want(o *candidate, datasets []*metastorev1.Dataset) {
	o.inDoubt = true
	o.compared = true
	for _, dataset := range datasets {
		for _, other := range c.cover.beside(o, dataset) {
			other.of.compared = true
			c.wanted[dataset] = true
			c.wanted[other.dataset] = true
		}
	}
}

// wantAll is like want, but asks for all datasets of a block, even for those that overlap nothing.
func (c *comparison) wantAll(o *candidate) {
	c.want(o, o.block.Datasets)
	for _, dataset := range o.block.Datasets {
		c.wanted[dataset] = true
	}
}

// compareChanges starts the comparison of all blocks that may have to enter or leave the index.
func compareChanges(f *facts, all []*object) *comparison {
	takesPart := func(o *candidate) bool {
		if f.options.Restored != nil {
			return !o.absent
		}
		// Absent blocks have rivals too, because their objects may come back.
		return !f.options.Doubtful && o.rejection.verdict != Tombstoned
	}
	c := newComparison(f, all, takesPart)
	for _, o := range filter(c.all, takesPart) {
		if o.state == unindexed || f.options.Restored != nil && c.mayBeReplaced(o) {
			c.want(o, o.block.Datasets)
		}
	}
	return c
}

// mayBeReplaced reports whether a block may have to leave a restored index. After a recovery the groups' states are of
// different times, so the index may list a result beside its sources.
func (c *comparison) mayBeReplaced(o *candidate) bool {
	return o.level() == 0 || o.removal != nil || slices.ContainsFunc(c.cover.around(o, profileDatasets(o.block)), o.precedes)
}

func (c *comparison) compared() []*candidate {
	return filter(c.all, func(o *candidate) bool { return o.compared })
}

// findRivals completes the comparison, once the wanted datasets are read.
func (c *comparison) findRivals() {
	c.compareTimes()
	for _, o := range c.compared() {
		for _, dataset := range profileDatasets(o.block) {
			if !c.wanted[dataset] && !o.unreadable {
				c.note(lot{holders: []*candidate{o}, keepers: []*candidate{o}}, datasetOf(o.block, dataset))
			}
		}
	}
	c.listLots()
	noteDrops(c.lots)
	for _, l := range c.lots {
		for _, o := range l.keepers {
			o.keeps = append(o.keeps, l)
		}
		l.opposeHolders()
	}
	for _, o := range c.all {
		o.lastResort = o.removal != nil || slices.ContainsFunc(o.holds, func(l *lot) bool {
			return l.givenUp() != nil && l.givenUp().precedes(o)
		})
	}
}

// opposeHolders makes the holders of a lot rivals. If two segments hold the lot, a client has sent it twice. Each result
// then has its copy from the oldest one that is not older than the result's first source, and any further copies from
// the next ones. Only the holders of the same copy are rivals.
func (l *lot) opposeHolders() {
	results := filter(l.holders, func(o *candidate) bool { return o.level() > 0 })
	segments := filter(l.holders, func(o *candidate) bool { return o.level() == 0 })
	sources := func(result *candidate) (from, to int) {
		notOlder := func(o *candidate) bool { return o.location.ID.Time() >= result.location.ID.Time() }
		from = max(0, slices.IndexFunc(segments, notOlder))
		return from, from + 1 + len(filter(l.repeats, func(o *candidate) bool { return o == result }))
	}
	for i, result := range results {
		from, to := sources(result)
		for _, other := range results[:i] {
			if otherFrom, otherTo := sources(other); otherFrom < to && from < otherTo {
				oppose(result, other)
			}
		}
		for _, segment := range segments[from:min(to, len(segments))] {
			oppose(result, segment)
		}
	}
}

// oppose makes two blocks rivals, unless the index lists both and neither is in doubt.
func oppose(a, b *candidate) {
	if len(b.rivals) < len(a.rivals) {
		a, b = b, a // A result may have thousands of rivals, so search the shorter list.
	}
	if (a.inDoubt || b.inDoubt) && !slices.Contains(a.rivals, b) {
		a.rivals = append(a.rivals, b)
		b.rivals = append(b.rivals, a)
	}
}

// job identifies the results of one compaction job, which share their level and the time in their ids.
type job struct {
	level uint32
	time  uint64
}

func jobOf(result *candidate) job { return job{result.level(), result.location.ID.Time()} }

// noteDrops finds the evidence that package copies needs for profiles that a result lacks, although it has others with
// the same series and time. Footers name no sources. But a block that shares a profile with one of a job's results is a
// source. And jobs take blocks in order, so one between two sources shows what the workers do with repeats.
func noteDrops(lots []*lot) {
	type input struct {
		job
		source *candidate
	}
	inputs, newest := map[input]bool{}, map[job]uint64{}
	for _, l := range lots {
		for _, result := range l.holders {
			for _, o := range l.sourcesOf(result) {
				inputs[input{jobOf(result), o}] = true
				newest[jobOf(result)] = max(newest[jobOf(result)], o.location.ID.Time())
			}
		}
	}
	workersDrop := false
	for _, l := range lots {
		for i, s := range l.similar {
			for _, o := range l.sourcesOf(s.in) {
				j, made := jobOf(s.in), o.location.ID.Time()
				between := s.likeness == copies.SameContent && j.time <= made && made <= newest[j]
				if inputs[input{j, o}] || between {
					l.similar[i].evidence.Source = true
					workersDrop = true
					oppose(o, s.in)
				}
			}
		}
	}
	for _, l := range lots {
		for i, s := range l.similar {
			l.similar[i].evidence.WorkersDrop = workersDrop
			if l.similar[i].answer() != copies.No {
				l.keepers = append(l.keepers, s.in)
			}
		}
	}
}

// compareTimes stands in for the comparison of blocks whose profiles cannot be read. A block that lies within a result is
// its rival. The result also keeps the block's profiles, but only if the block itself is unreadable. So times never cost
// a profile that could be read, without the operator's word.
func (c *comparison) compareTimes() {
	unreadable := filter(c.all, func(o *candidate) bool { return o.unreadable })
	if len(unreadable) == 0 {
		return
	}
	type part struct {
		of     *candidate
		tenant string
	}
	keepers := map[part][]*candidate{}
	for _, o := range c.compared() {
		for tenant, datasets := range o.byTenant() {
			for _, result := range c.cover.around(o, datasets) {
				if !c.mayComeFrom(result, o) {
					continue
				}
				oppose(o, result)
				// The profiles of an archived object can be compared later, so times must not settle that it can go.
				if !o.unreadable || o.storeErr != nil || o.absent || result.absent {
					continue
				}
				keepers[part{o, tenant}] = append(keepers[part{o, tenant}], result)
				if o.listed && o.firstSourceOf(result) { // If the source has to stay, the result's job has not completed.
					keepers[part{result, tenant}] = append(keepers[part{result, tenant}], o)
				}
			}
		}
	}
	for _, o := range unreadable {
		for tenant, datasets := range o.byTenant() {
			c.note(lot{holders: []*candidate{o}, keepers: append(keepers[part{o, tenant}], o)}, datasetOf(o.block, datasets[0]))
		}
		for _, other := range c.cover.neighbours(o) {
			if !o.absent && !other.absent {
				o.unproven = append(o.unproven, other)
				other.unproven = append(other.unproven, o)
			}
		}
	}
}

// mayComeFrom reports whether times must decide if a result has the profiles of a block that lies within it.
func (c *comparison) mayComeFrom(result, o *candidate) bool {
	switch {
	case !o.unreadable && !result.unreadable, !o.inDoubt && !result.inDoubt, result.location.ID.Time() > o.location.ID.Time():
		return false
	case result.level() == o.level() && !o.precedes(result):
		return o.unreadable && !o.listed
	case o.listed && result.listed: // If the backup has both, the result has not replaced the block.
		return result.entry.Modified.After(c.options.Restored.At)
	}
	return true
}
