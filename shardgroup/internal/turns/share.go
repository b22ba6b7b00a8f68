package turns

import "time"

// This file bounds the CPU time of queries while compaction lacks it (invariant queries-leave-room-for-a-backlog). A
// backlog makes queries expensive, so they would otherwise take the time that is needed to clear it.

const (
	// The long turns of queries get one part in queryShare of the time of their slots.
	queryShare = 4
	// Unused time is kept for savedShare, so that an occasional page loads at full speed.
	savedShare = 2 * time.Second
)

// charge counts a long turn of a query. The caller must hold the lock.
func (t *Turns) charge(length time.Duration) {
	if !t.compactionStarved() {
		return
	}
	now := t.now()
	slots := time.Duration(besideWrites(t.processors()))
	rest := min(max(t.restUntil.Sub(now), -savedShare)+length*queryShare/slots, savedShare)
	t.restUntil = now.Add(rest)
	if rest > 0 {
		time.AfterFunc(rest, func() {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.fill()
		})
	}
}

// onlyJobs reports whether the turns of a kind go only to the reads of jobs for now.
func (t *Turns) onlyJobs(k kind) bool { return k == long && t.now().Before(t.restUntil) }

// ShareWhile sets the condition under which queries get only their share. It must be called before the first read.
func (t *Turns) ShareWhile(compactionStarved func() bool) { t.compactionStarved = compactionStarved }
