package turns

import "time"

// This file orders the reads of a node that has more than it can finish (invariant overload-still-serves-pages).
//
// A page needs all its queries. With equal shares, every page would get a part of what it needs, and then time out.
// Rejections do not help, because Pyroscope retries each 50 times. So late reads are served in bursts, one after the
// other and the newest first, because the newest have the most time left.
//
// The other bursts time out, and must cost little. If reads take 4 ms and 2.5 times too many arrive, their first turns
// of 1 ms alone would take over half of the node. So one read of a burst takes that turn for all that are like it.

const (
	// A read is late once it has waited for lateAfter. Pyroscope gives a query 20 s, in which it may need several reads.
	lateAfter = 3 * time.Second
	// While fewer than crowdTenants have late reads, tenants keep their equal shares. So one tenant's flood delays no other.
	crowdTenants = 8
	// The queries of a page arrive within burstGap of each other, and all of them within burstSpan.
	burstGap, burstSpan = 250 * time.Millisecond, time.Second
	// A burst loses its place after it has run for burstTime.
	burstTime = 5 * time.Second
)

// Likeness is equal for reads of a tenant that probably cost about the same. With the zero value, a read is like no other.
type Likeness struct {
	Group uint64
	Kind  string
	// Span grows by one each time the length of the query's time range doubles.
	Span int
}

// burst is a tenant's reads that arrived at about the same time.
type burst struct {
	// Further reads join the burst up to the time until.
	began, until time.Time
	// number is the turn at which the burst was last chosen, or 0. spent is the time that its reads have used since.
	number uint64
	spent  time.Duration
	trials map[Likeness]*trial
}

// trial is the first turn of a read, which shows whether the reads like it are short or long.
type trial struct {
	ended bool
	kind  kind
	// alike are the reads that wait for its end.
	alike []*Read
}

// enqueue adds a new read to a burst, and queues it for its first turn. The caller must hold the lock.
func (t *Turns) enqueue(r *Read, like Likeness) {
	b := r.tenant.burst
	if b == nil || r.arrived.After(b.until) {
		b = &burst{began: r.arrived}
		r.tenant.burst = b
	}
	if r.arrived.Sub(b.began) < burstSpan {
		b.until = r.arrived.Add(burstGap)
	}
	r.burst = b
	switch tried := b.trials[like]; {
	case tried != nil && !tried.ended:
		tried.alike = append(tried.alike, r)
		return
	case tried != nil:
		r.kind = tried.kind
	case like != Likeness{} && (t.lateTenants(long) >= crowdTenants || r.tenant.lateAt == t.counts):
		if b.trials == nil {
			b.trials = map[Likeness]*trial{}
		}
		r.trial = &trial{}
		b.trials[like] = r.trial
	}
	t.waiting[r.kind] = append(t.waiting[r.kind], r)
}

// endTrial queues the reads that wait for the end of this read's first turn. The caller must hold the lock.
func (r *Read) endTrial(k kind) {
	if r.trial == nil {
		return
	}
	for _, other := range r.trial.alike {
		if other.Context.Err() == nil { // otherwise it may have left already
			other.kind = k
			r.turns.waiting[k] = append(r.turns.waiting[k], other)
		}
	}
	*r.trial = trial{ended: true, kind: k}
	r.trial = nil
}

// awaitRest keeps a chosen burst open after one of its reads has ended. A full router shares its slots among the
// tenants of a crowd, so it sends the last queries of a page only now. The caller must hold the lock.
func (r *Read) awaitRest() {
	if r.chosen() && r.turns.lateTenants(long) >= crowdTenants {
		r.burst.until = r.turns.now().Add(burstGap)
	}
}

func (r *Read) chosen() bool { return r.burst.number > 0 && r.burst.spent < burstTime }

// lateTenants counts the tenants with late reads of a kind, and marks them with the number of this count.
func (t *Turns) lateTenants(k kind) (count int) {
	t.counts++
	now := t.now()
	for _, r := range t.waiting[k] {
		if r.tenant.lateAt != t.counts && now.Sub(r.arrived)-r.spent >= lateAfter {
			r.tenant.lateAt = t.counts
			count++
		}
	}
	return count
}

// nextWhileLate returns the index of the read that gets the next turn, given the number of tenants with late reads.
func (t *Turns) nextWhileLate(k kind, late int) int {
	if t.given%oldestEach == 0 { // The oldest read will probably time out, so its turn goes to a small tenant instead.
		return t.first(k, (*Read).smallerBefore)
	}
	var only *tenant
	if late < crowdTenants {
		fair := t.first(k, (*Read).before)
		only = t.waiting[k][fair].tenant
		if only.lateAt != t.counts {
			return fair
		}
	}
	i := t.first(k, func(r, other *Read) bool {
		if only != nil && r.tenant != other.tenant {
			return r.tenant == only
		}
		return r.burstBefore(other)
	})
	r := t.waiting[k][i]
	if !r.chosen() {
		r.burst.number, r.burst.spent, r.tenant.chosenAt = t.given, 0, t.given
	}
	r.fullTurns = true
	return i
}

// burstBefore puts chosen bursts first. Then come the tenants whose last burst is longest ago, and their newest reads.
func (r *Read) burstBefore(other *Read) bool {
	switch {
	case r.chosen() != other.chosen():
		return r.chosen()
	case r.chosen() && r.burst == other.burst:
		return r.earlier(other)
	case r.chosen():
		return r.burst.number < other.burst.number
	case r.tenant.chosenAt != other.tenant.chosenAt:
		return r.tenant.chosenAt < other.tenant.chosenAt
	}
	return other.earlier(r)
}

// smallerBefore puts the tenant first whose reads in progress have used the least time.
func (r *Read) smallerBefore(other *Read) bool {
	if mine, others := r.tenant.size(), other.tenant.size(); mine != others {
		return mine < others
	}
	return r.before(other)
}

// size also counts the first turns that a trial has saved.
func (t *tenant) size() time.Duration { return max(t.unfinished, time.Duration(t.reads)*shortTurn) }
