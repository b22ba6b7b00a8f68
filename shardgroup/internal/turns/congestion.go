package turns

import "time"

// This file orders the reads of a node that has more than it can finish (invariant overload-still-serves-pages).
//
// A page needs all its queries. With equal shares, every page would get a part of what it needs, and then time out.
// Rejections do not help, because Pyroscope retries each 50 times. So late reads are served in bursts, one after the
// other and the newest first, because the newest have the most time left.

const (
	// A read is late once it has waited for lateAfter. Pyroscope gives a query 20 s, in which it may need several reads.
	lateAfter = 3 * time.Second
	// While fewer than crowdTenants have late reads, tenants keep their equal shares. So one tenant's flood delays no other.
	crowdTenants = 8
	// The queries of a page arrive within burstSpan of each other.
	burstSpan = 250 * time.Millisecond
	// A burst loses its place after it has run for burstTime.
	burstTime = 5 * time.Second
)

// burst is a tenant's reads that arrived at about the same time, and that have been chosen to finish together.
type burst struct {
	number uint64
	around time.Time
	spent  time.Duration
}

// joinBurst adds a read to its tenant's last burst, if it belongs there.
func (r *Read) joinBurst() {
	if b := r.tenant.burst; b != nil && !r.chosen() && r.arrived.Sub(b.around).Abs() <= burstSpan {
		r.burst = b
	}
}

func (r *Read) chosen() bool { return r.burst != nil && r.burst.spent < burstTime }

// lateTenants counts the tenants with late reads of a kind, and marks them with the number of the current turn.
func (t *Turns) lateTenants(k kind) (count int) {
	now := t.now()
	for _, r := range t.waiting[k] {
		if r.tenant.lateAt != t.given && now.Sub(r.arrived)-r.spent >= lateAfter {
			r.tenant.lateAt = t.given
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
		if only.lateAt != t.given {
			return fair
		}
	}
	i := t.first(k, func(r, other *Read) bool {
		if only != nil && r.tenant != other.tenant {
			return r.tenant == only
		}
		return r.burstBefore(other)
	})
	if r := t.waiting[k][i]; !r.chosen() {
		t.choose(r)
	}
	return i
}

// choose starts the burst of a read.
func (t *Turns) choose(r *Read) {
	r.tenant.burst = &burst{number: t.given, around: r.arrived}
	for _, waiting := range t.waiting {
		for _, other := range waiting {
			other.joinBurst()
		}
	}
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
	case r.tenant.lastBurst() != other.tenant.lastBurst():
		return r.tenant.lastBurst() < other.tenant.lastBurst()
	}
	return other.earlier(r)
}

func (t *tenant) lastBurst() uint64 {
	if t.burst == nil {
		return 0
	}
	return t.burst.number
}

// smallerBefore puts the tenant first whose reads in progress have used the least time.
func (r *Read) smallerBefore(other *Read) bool {
	if r.tenant.unfinished != other.tenant.unfinished {
		return r.tenant.unfinished < other.tenant.unfinished
	}
	return r.before(other)
}
