package polls

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

const (
	// A hint is asked for again after that time.
	hintAge = 5 * time.Second
	// A group that failed is left alone for that time.
	failureRest = 2 * time.Second
	// A group of which an offer got nothing is offered nothing for that time, unless it
	// tells of more: what is not due now is hardly due at once. For the longer time it comes
	// after all others: it may be paused, or its blocks wait after failures.
	dryRest     = time.Second
	dryRestLong = 10 * time.Second
	// Work that waits that long without an offer is no longer left behind more
	// urgent work of other groups: it gets one slot of overdueShare.
	patience     = 30 * time.Second
	overdueShare = 4
	// A group whose call with both reports and an offer failed gets them apart for that time.
	apartFor = 30 * time.Second
)

// dueAfter is when the blocks of a level are due for sure, even if few: a little
// longer than groups wait for more. A guess serves: it only decides who is asked
// first.
func dueAfter(level uint32) time.Duration {
	switch level {
	case 0:
		return 45 * time.Second
	case 1:
		return 13 * time.Minute
	default:
		return 3*time.Hour + 5*time.Minute
	}
}

// backlogs is what a router knows of the work that waits in groups: what they said
// last, less what is offered to them right now. It is a guess that groups correct;
// losing it costs nothing but probes.
type backlogs struct {
	mu     sync.Mutex
	m      *clusterv1.Map // the map that groups follows
	groups map[uint64]*backlog
	// Slots offered since overdue work got one.
	turn int
}

// backlog is one group's.
type backlog struct {
	levels []*nodev1.LevelBacklog // lowest level first
	// When the group said so; zero if it is not known, or has failed since.
	learnt time.Time
	// A probe is under way.
	probing bool
	// Slots under offer, by polls that are not over.
	claimed int
	// Since when work waits without an offer; zero if none does.
	waiting time.Time
	// The last offer that led to nothing, and the last call that failed.
	dry, failure time.Time
	// The last failure of an offer that came with reports.
	apart time.Time
}

func newBacklogs() *backlogs { return &backlogs{groups: map[uint64]*backlog{}} }

// follow adds groups that own ranges and forgets those that do not.
func (b *backlogs) follow(m *clusterv1.Map) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.m == m {
		return
	}
	b.m = m
	ids := fanout.Owners(m)
	for _, id := range ids {
		if b.groups[id] == nil {
			b.groups[id] = &backlog{}
		}
	}
	maps.DeleteFunc(b.groups, func(id uint64, _ *backlog) bool {
		_, owns := slices.BinarySearch(ids, id)
		return !owns
	})
}

func (g *backlog) stale(now time.Time) bool {
	return !g.probing && now.Sub(g.learnt) >= hintAge && now.Sub(g.failure) >= failureRest
}

func (g *backlog) overdue(now time.Time) bool {
	return !g.learnt.IsZero() && !g.waiting.IsZero() && now.Sub(g.waiting) > patience
}

// stale returns groups to probe, those first that were not heard of for longest;
// learn or failed must follow for each.
func (b *backlogs) stale(most int) []uint64 {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	var found []uint64
	for id, g := range b.groups {
		if g.stale(now) {
			found = append(found, id)
		}
	}
	heard := func(id uint64) time.Time {
		if g := b.groups[id]; g.failure.After(g.learnt) {
			return g.failure
		}
		return b.groups[id].learnt
	}
	slices.SortFunc(found, func(x, y uint64) int { return cmp.Or(heard(x).Compare(heard(y)), cmp.Compare(x, y)) })
	found = found[:min(len(found), most)]
	for _, id := range found {
		b.groups[id].probing = true
	}
	return found
}

// learn takes in what a group said.
func (b *backlogs) learn(group uint64, levels []*nodev1.LevelBacklog) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if g := b.groups[group]; g != nil {
		g.learn(levels)
	}
}

func (g *backlog) learn(levels []*nodev1.LevelBacklog) {
	now := time.Now()
	switch {
	case jobsOf(levels) > jobsOf(g.levels):
		g.dry = time.Time{}
	case now.Sub(g.dry) < dryRest && moreBlocks(levels, g.levels):
		g.dry = now.Add(-dryRest) // they may fill a job
	}
	g.levels = slices.SortedFunc(slices.Values(levels), func(x, y *nodev1.LevelBacklog) int { return cmp.Compare(x.GetLevel(), y.GetLevel()) })
	g.learnt, g.failure, g.probing = now, time.Time{}, false
	switch work := slices.ContainsFunc(levels, func(l *nodev1.LevelBacklog) bool { return l.GetJobsWaiting() > 0 || blocksOf(l) > 0 }); {
	case !work:
		g.waiting = time.Time{}
	case g.waiting.IsZero():
		g.waiting = now
	}
}

// moreBlocks tells whether some level has more than it had.
func moreBlocks(has, had []*nodev1.LevelBacklog) bool {
	return slices.ContainsFunc(has, func(l *nodev1.LevelBacklog) bool {
		at := slices.IndexFunc(had, func(k *nodev1.LevelBacklog) bool { return k.GetLevel() == l.GetLevel() })
		return at < 0 && blocksOf(l) > 0 || at >= 0 && blocksOf(l) > blocksOf(had[at])
	})
}

func blocksOf(l *nodev1.LevelBacklog) uint64 {
	return l.GetBlocksQueued() + min(l.GetBlocksReturned(), math.MaxUint64-l.GetBlocksQueued())
}

// offered ends a claim that the group answered, and tells whether it led to
// anything: jobs, or new ones for the next offer.
func (b *backlogs) offered(c claim, taken int, levels []*nodev1.LevelBacklog) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	g := b.groups[c.group]
	if g == nil {
		return taken > 0
	}
	before := jobsOf(g.levels)
	g.claimed = max(0, g.claimed-c.slots)
	g.learn(levels)
	useful := taken > 0 || jobsOf(levels) > before
	if g.dry = (time.Time{}); !useful {
		g.dry = time.Now()
	}
	return useful
}

func jobsOf(levels []*nodev1.LevelBacklog) (jobs uint64) {
	for _, l := range levels {
		jobs += l.GetJobsWaiting()
	}
	return jobs
}

// failed ends a claim, or a probe, that the group did not answer. It is offered
// nothing until it does answer.
func (b *backlogs) failed(c claim) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if g := b.groups[c.group]; g != nil {
		g.claimed = max(0, g.claimed-c.slots)
		g.learnt, g.failure, g.probing = time.Time{}, time.Now(), false
	}
}

// withdrawn ends a claim that the group did not look at.
func (b *backlogs) withdrawn(c claim, levels []*nodev1.LevelBacklog) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if g := b.groups[c.group]; g != nil {
		g.claimed = max(0, g.claimed-c.slots)
		g.learn(levels)
	}
}

// keepApart has a group get reports and offers in calls of their own for a while.
func (b *backlogs) keepApart(group uint64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if g := b.groups[group]; g != nil {
		g.apart = time.Now()
	}
}
