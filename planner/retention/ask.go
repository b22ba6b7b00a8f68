package retention

import (
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
)

// Record holds the progress of retention, and the operator's approvals. A pass consists of the sweeps that together examine all index shards.
//
// Normally a sweep finds only data that has expired since the last pass over all index shards. If it finds more, a clock may have
// jumped, sweeps may have stopped for a long time, or a period may have been shortened. The removal may then be unintended, so
// the sweep requires an approval first.
type Record struct {
	// At is the time of the last complete pass that removed all expired data, or 0 if there has been none.
	At planner.Time
	// Seen is a Raft log index. The last pass examined every index shard that was created at or before that log entry.
	Seen      uint64
	Approvals []Approval
	// Undone is when an operator undid removals after the last pass, or 0 if there was no undo.
	Undone planner.Time
	// TenantUndone holds the times of the last day's undos for single tenants. These hold back only their own tenants.
	TenantUndone map[string]planner.Time
	// Jump is how far the wall clock has jumped ahead of the monotonic clock since the last pass.
	Jump time.Duration
	// Standing lists the earlier approvals of very short retention periods. These stay valid from one pass to the next; see Plan.Standing.
	Standing []Approval
}

const (
	// jumpMax is the largest jump of the clock that needs no approval. Time daemons correct clocks by small steps.
	jumpMax = 10 * time.Minute
	// firstPassSlack applies to a group's first retention pass: data that expired less than this long ago is removed without an
	// approval. That is meant for clusters that upgrade from data format 1. They have no record of an earlier pass, but some of
	// their data will have expired since their last sweep.
	firstPassSlack = time.Hour
	// standingMax is the maximum number of approvals in Plan.Standing.
	standingMax = 100
)

// Approval is an operator's permission to remove expired data. It covers the data whose retention period equals Period and whose
// end is no later than Until. An empty Tenant means all tenants.
type Approval struct {
	Period time.Duration
	Until  planner.Time
	Tenant string
}

// Question is a request for an operator's approval. It covers the expired data that has the given retention period and that ends
// no later than the time Until. The data is kept until the approval is given.
type Question struct {
	Period time.Duration
	Until  planner.Time
	// Tenants lists the affected tenants, sorted by name. For segments, it includes every tenant that has data in them.
	Tenants []string
	// Shards, Blocks and Bytes measure the affected data that this sweep saw.
	Shards, Blocks, Bytes uint64
	Reason                planner.Reason
}

// claim is a reason to remove an index shard: one tenant's data in it is past that tenant's retention period. For an index shard
// whose segments were all compacted, the tenant is empty.
type claim struct {
	tenant string
	period time.Duration
	// ended is the later of two times: the end of the tenant's data, and the end of the partition plus Config.Grace.
	ended planner.Time
}

func (c claim) due() planner.Time { return c.ended.Add(c.period) }

// lastPassUnreliable reports whether this pass cannot rely on the last one: the last pass was too long ago, the clock has jumped since
// then, or removals were undone.
func (s *sweep) lastPassUnreliable() bool {
	r := s.config.Record
	return r != nil && (r.Undone != 0 || r.Jump > jumpMax || r.At != 0 && r.At.Add(s.config.Leap) < s.Now)
}

// confirmed reports whether this node's clock can be trusted after a complete sweep. Either of two things confirms the clock:
//   - An operator has given an approval.
//   - Some partition is too recent to expire. Partition times come from the writers' clocks, so those clocks agree with this one.
//
// A recent partition confirms nothing in two cases. One is the day after an operator has undone removals, because the removed index
// shards may still be being restored. The other is a clock jump, because the writers' clocks may have jumped as well.
func (s *sweep) confirmed() bool {
	r := s.config.Record
	if len(r.Approvals) > 0 {
		return true
	}
	return r.Jump <= jumpMax && s.Stopped.Code == planner.PartitionOpen && (r.Undone == 0 || r.Undone.Add(s.config.Leap) < s.Now)
}

// needsApproval returns the reason why a removal needs an approval, or Unknown if it needs none. An index shard may have had to
// wait for the removal of an older partition. In that case, the last argument is the time at which the older partition expired.
func (s *sweep) needsApproval(row Row, c claim, waited planner.Time) planner.Reason {
	r := s.config.Record
	if r == nil {
		return planner.Reason{}
	}
	due, unseen := max(c.due(), waited), row.Blocks > 0 && row.Born > r.Seen
	switch {
	case r.Undone != 0:
		return planner.Reason{Code: planner.RemovalUndone, At: r.Undone, For: c.period}
	case r.TenantUndone[c.tenant] != 0: // Even a newer partition's tombstone would cover the objects that the undo has saved.
		return planner.Reason{Code: planner.RemovalUndone, At: r.TenantUndone[c.tenant], For: c.period}
	case r.Jump > jumpMax:
		return planner.Reason{Code: planner.ClockJumped, Have: int64(r.Jump), For: c.period}
	case s.lastPassUnreliable():
		return planner.Reason{Code: planner.SweepsStoodStill, At: r.At, For: c.period}
	case row.Blocks > 0 && c.period < PartitionDuration && !slices.ContainsFunc(r.Standing, c.matches):
		return planner.Reason{Code: planner.PeriodShort, For: c.period}
	case r.At == 0 && row.Blocks > 0 && due.Add(firstPassSlack) < s.Now, r.At != 0 && unseen && due < r.At:
		return planner.Reason{Code: planner.ArrivedExpired, At: r.At, For: c.period}
	// An empty shard may be late because it has waited for a dead letter, and has no data that a shorter period could cost.
	case r.At != 0 && row.Blocks > 0 && row.Born <= r.Seen && due.Add(s.config.Leap) < r.At:
		return planner.Reason{Code: planner.PeriodShortened, At: r.At, For: c.period}
	}
	return planner.Reason{}
}

// matches reports whether an approval is for the claim's period and tenant. It ignores the approval's Until.
func (c claim) matches(a Approval) bool {
	return a.Period == c.period && (a.Tenant == "" || a.Tenant == c.tenant)
}

// standing returns the approvals that stay valid across passes, the newest last. These are the approvals of retention periods that
// are shorter than a partition and are still configured.
func (s *sweep) standing() []Approval {
	r, periods := s.config.Record, s.config.Periods
	if r == nil {
		return nil
	}
	var kept []Approval
	for _, a := range slices.Concat(r.Standing, r.Approvals) {
		a.Until = 0
		inUse := periods.Of(a.Tenant) == a.Period || a.Tenant == "" && periods.overridesWith(a.Period)
		if a.Period < PartitionDuration && inUse && !slices.Contains(kept, a) {
			kept = append(kept, a)
		}
	}
	return kept[max(0, len(kept)-standingMax):]
}

func (s *sweep) approved(c claim) bool {
	return slices.ContainsFunc(s.config.Record.Approvals, func(a Approval) bool {
		return c.matches(a) && c.ended <= a.Until
	})
}

// asks returns the reason why an expired index shard needs an approval, or Unknown if it can be removed. A shard also needs an
// approval if an older partition of the same tenant and data shard does.
func (s *sweep) asks(row Row, before progress) planner.Reason {
	counted, first := map[time.Duration]bool{}, planner.Reason{}
	for _, c := range s.claims {
		why := s.needsApproval(row, c, before.due)
		if why.Code == planner.Unknown {
			why = before.asks
		}
		if why.Code == planner.Unknown || s.approved(c) {
			continue
		}
		why.For = c.period
		if first.Code == planner.Unknown {
			first = why
		}
		s.ask(row, c, why, !counted[c.period])
		counted[c.period] = true
	}
	return first
}

// question accumulates the Question for one retention period.
type question struct {
	Question
	tenants map[string]bool
}

func (s *sweep) ask(row Row, c claim, why planner.Reason, count bool) {
	q := s.questions[c.period]
	if q == nil {
		at, _ := marker(s.Now, c.period)
		// Round up to whole seconds, because operators see and type this time in seconds.
		q = &question{Question{Period: c.period, Until: (at/second + 1) * second, Reason: why}, map[string]bool{}}
		s.questions[c.period] = q
	}
	if c.tenant != "" {
		q.tenants[c.tenant] = true
	}
	if count {
		q.Shards++
		q.Blocks += row.Blocks
		q.Bytes += row.Bytes
	}
}

const second = planner.Time(time.Second)

// asked returns the sweep's requests for approval, shortest retention period first.
func (s *sweep) asked() []Question {
	var all []Question
	for _, period := range slices.Sorted(maps.Keys(s.questions)) {
		q := s.questions[period]
		q.Tenants = slices.Sorted(maps.Keys(q.tenants))
		all = append(all, q.Question)
	}
	return all
}
