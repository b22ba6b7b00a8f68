package polls

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"time"
)

// claim is an offer of slots to a group.
type claim struct {
	group uint64
	slots int
}

// want is a reason to offer slots to a group.
type want struct {
	group uint64
	level uint32
	// Jobs wait; else blocks.
	jobs bool
	// An offer hardly comes back empty.
	sure    bool
	claimed int
	oldest  int64
	slots   int
}

// order puts waiting jobs before blocks of the same level, whose jobs only a later
// offer brings, and what may lead to nothing behind everything.
func (w want) order(v want) int {
	return cmp.Or(
		first(w.sure, v.sure),
		cmp.Compare(w.level, v.level),
		first(w.jobs, v.jobs),
		// Polls at the same time shall not ask the same group.
		cmp.Compare(w.claimed, v.claimed),
		cmp.Compare(w.oldest, v.oldest),
		cmp.Compare(w.group, v.group),
	)
}

func first(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// same tells whether wants share what is left, instead of one coming first. What
// surely leads to jobs is not spread: each group's part costs it a Raft entry.
func (w want) same(v want) bool {
	return !w.sure && !v.sure && !w.jobs && !v.jobs && w.level == v.level
}

// claim divides slots among groups, never more than there are. asked counts the
// offers of this poll; a round of a poll is its first or not. Each claim must be
// ended by offered or failed.
func (b *backlogs) claim(slots int, asked map[uint64]int, firstRound bool) []claim {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	shares := map[uint64]int{}
	left := slots
	if firstRound {
		for _, group := range b.overdue(slots, now) {
			shares[group]++
			left--
		}
	}
	divide(b.wants(asked, now), left, shares)
	var claims []claim
	for _, id := range slices.Sorted(maps.Keys(shares)) {
		claims = append(claims, b.begin(id, shares[id]))
	}
	return claims
}

// claimFor claims what a poll's first round would give to a group that is called anyway. Its work counts as older for
// that, by as much as hints may be. There is no claim while a group is to be probed or overdue: these come first.
func (b *backlogs) claimFor(group uint64, slots int) (claim, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	for id, g := range b.groups {
		if g.stale(now) || g.overdue(now) || id == group && now.Sub(g.apart) < apartFor {
			return claim{}, false
		}
	}
	wants, shares := b.wants(nil, now), map[uint64]int{}
	for i := range wants {
		if wants[i].group == group {
			wants[i].oldest -= int64(hintAge)
		}
	}
	if divide(wants, slots, shares); shares[group] == 0 {
		return claim{}, false
	}
	return b.begin(group, shares[group]), true
}

// begin makes a claim. The lock is held.
func (b *backlogs) begin(group uint64, slots int) claim {
	b.groups[group].claimed += slots
	b.groups[group].waiting = time.Time{}
	return claim{group, slots}
}

// divide adds slots to the shares of groups, the most urgent wants first.
func divide(wants []want, left int, shares map[uint64]int) {
	slices.SortFunc(wants, want.order)
	for i := 0; i < len(wants) && left > 0; {
		next := i + 1
		for next < len(wants) && wants[next].same(wants[i]) {
			next++
		}
		share(wants[i:next], left, func(group uint64, n int) {
			shares[group] += n
			left -= n
		})
		i = next
	}
}

// share gives each want one slot after the other, until they have what they can
// use or nothing is left.
func share(wants []want, left int, give func(uint64, int)) {
	for level := 0; left > 0; {
		open, least := 0, math.MaxInt
		for _, w := range wants {
			if w.slots > level {
				open++
				least = min(least, w.slots-level)
			}
		}
		if open == 0 {
			return
		}
		step := max(1, min(least, left/open))
		for _, w := range wants {
			if w.slots > level && left > 0 {
				n := min(step, left)
				give(w.group, n)
				left -= n
			}
		}
		level += step
	}
}

// overdue returns the groups that get a slot whatever waits elsewhere.
func (b *backlogs) overdue(slots int, now time.Time) []uint64 {
	var found []uint64
	for id, g := range b.groups {
		if g.overdue(now) {
			found = append(found, id)
		}
	}
	// Credit is not saved up for later.
	b.turn = min(b.turn+slots, slots+overdueShare-1)
	slices.SortFunc(found, func(x, y uint64) int {
		return cmp.Or(b.groups[x].waiting.Compare(b.groups[y].waiting), cmp.Compare(x, y))
	})
	found = found[:min(len(found), b.turn/overdueShare)]
	b.turn -= len(found) * overdueShare
	return found
}

// wants lists what is worth an offer.
func (b *backlogs) wants(asked map[uint64]int, now time.Time) []want {
	var wants []want
	for id, g := range b.groups {
		if g.learnt.IsZero() || asked[id] >= offersEach || now.Sub(g.dry) < dryRest {
			continue
		}
		claimed, fruitful := uint64(g.claimed), now.Sub(g.dry) >= dryRestLong
		for _, l := range g.levels {
			w := want{group: id, level: l.GetLevel(), oldest: l.GetOldest()}
			jobs := l.GetJobsWaiting()
			under := min(jobs, claimed)
			jobs, claimed = jobs-under, claimed-under
			if jobs > 0 {
				w.jobs, w.sure, w.slots = true, fruitful, bounded(jobs)
				wants = append(wants, w)
			}
			if blocks := blocksOf(l); blocks > 0 && asked[id] == 0 {
				waited := now.Sub(time.Unix(0, l.GetOldest()))
				w.jobs, w.slots, w.claimed = false, bounded(blocks), g.claimed
				w.sure = fruitful && l.GetOldest() > 0 && waited > dueAfter(l.GetLevel())
				wants = append(wants, w)
			}
		}
	}
	return wants
}

// bounded makes a number that sums of which stay numbers.
func bounded(n uint64) int { return int(min(n, pollSlotsMax)) }
