package retention

import (
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
)

// Record is how far retention has come, and what an operator lets go beyond that.
//
// Time passes slowly, and so do periods end: what a sweep finds is due since the last
// one. Where that is not so, a clock has jumped, nobody swept for long, or a period has
// become shorter, and what is removed may not be meant to be. So a sweep asks first.
type Record struct {
	// When all was looked at last, and what had to go was gone; 0 if that never was.
	At planner.Time
	// Index shards up to this entry were there then.
	Seen      uint64
	Approvals []Approval
	// When an operator undid removals since then; 0 if nobody did.
	Undone planner.Time
	// How far the wall clock has jumped ahead of the monotonic clock since the last pass.
	Jump time.Duration
	// Periods shorter than a partition that were approved before the last pass; see Plan.Standing.
	Standing []Approval
}

const (
	// jumpMax is the largest jump of the clock that needs no approval. Time daemons correct clocks by small steps.
	jumpMax = 10 * time.Minute
	// firstPassSlack is how long data may have been due at a group's first pass without an approval. A cluster that
	// leaves data format 1 has data that became due since its last sweep.
	firstPassSlack = time.Hour
	// standingMax bounds Plan.Standing.
	standingMax = 100
)

// Approval lets data go that ended before a moment, by a period, of one tenant or of all.
type Approval struct {
	Period time.Duration
	Until  planner.Time
	Tenant string
}

// Question is what stays until an operator approves that it goes: what ended before a
// moment, by a period.
type Question struct {
	Period time.Duration
	Until  planner.Time
	// By name. Segments are of all tenants in them.
	Tenants []string
	// What was seen of it.
	Shards, Blocks, Bytes uint64
	Reason                planner.Reason
}

// claim is why an index shard may go: data of a tenant that ended, and its period. Empty
// segments are nobody's.
type claim struct {
	tenant string
	period time.Duration
	// End of the data, or when its partition closed if that was later.
	ended planner.Time
}

func (c claim) due() planner.Time { return c.ended.Add(c.period) }

// stoodStill reports whether the last pass is no basis for this one: it was too long ago, the clock has jumped since,
// or removals were undone.
func (s *sweep) stoodStill() bool {
	r := s.config.Record
	return r != nil && (r.Undone != 0 || r.Jump > jumpMax || r.At != 0 && r.At.Add(s.config.Leap) < s.Now)
}

// confirmed tells whether the time may be believed after a sweep that went to the end: an
// operator said so, or there is a partition that no marker has passed, written by clocks
// that agree. What comes back after an undo has a day for that. After a jump only an operator
// confirms the time, since the writers' clocks may have jumped too.
func (s *sweep) confirmed() bool {
	r := s.config.Record
	if len(r.Approvals) > 0 {
		return true
	}
	return r.Jump <= jumpMax && s.Stopped.Code == planner.PartitionOpen && (r.Undone == 0 || r.Undone.Add(s.config.Leap) < s.Now)
}

// leaps returns why a claim needs an approval, or Unknown if it needs none. If the index shard had to wait for an older
// partition, waited is when that one became due.
func (s *sweep) leaps(row Row, c claim, waited planner.Time) planner.Reason {
	r := s.config.Record
	if r == nil {
		return planner.Reason{}
	}
	due, unseen := max(c.due(), waited), row.Blocks > 0 && row.Born > r.Seen
	switch {
	case r.Undone != 0:
		return planner.Reason{Code: planner.RemovalUndone, At: r.Undone, For: c.period}
	case r.Jump > jumpMax:
		return planner.Reason{Code: planner.ClockJumped, Have: int64(r.Jump), For: c.period}
	case s.stoodStill():
		return planner.Reason{Code: planner.SweepsStoodStill, At: r.At, For: c.period}
	case row.Blocks > 0 && c.period < PartitionDuration && !slices.ContainsFunc(r.Standing, c.matches):
		return planner.Reason{Code: planner.PeriodShort, For: c.period}
	case r.At == 0 && row.Blocks > 0 && due.Add(firstPassSlack) < s.Now, r.At != 0 && unseen && due < r.At:
		return planner.Reason{Code: planner.ArrivedExpired, At: r.At, For: c.period}
	case r.At != 0 && row.Born <= r.Seen && due.Add(s.config.Leap) < r.At:
		return planner.Reason{Code: planner.PeriodShortened, At: r.At, For: c.period}
	}
	return planner.Reason{}
}

// matches reports whether an approval is for the claim's period and tenant, whatever its moment.
func (c claim) matches(a Approval) bool {
	return a.Period == c.period && (a.Tenant == "" || a.Tenant == c.tenant)
}

// standing returns the approvals of short periods that are still in use, the newest last.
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

// asks tells why an index shard whose data is past its period has to stay until that is
// approved; Unknown if it may go. It may not if an older one of its chain has to stay.
func (s *sweep) asks(row Row, before progress) planner.Reason {
	counted, first := map[time.Duration]bool{}, planner.Reason{}
	for _, c := range s.claims {
		why := s.leaps(row, c, before.due)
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

// question collects the claims of a period.
type question struct {
	Question
	tenants map[string]bool
}

func (s *sweep) ask(row Row, c claim, why planner.Reason, count bool) {
	q := s.questions[c.period]
	if q == nil {
		at, _ := marker(s.Now, c.period)
		// What people are shown, and say, has whole seconds.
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

// asked returns the questions of the sweep, the shortest period first.
func (s *sweep) asked() []Question {
	var all []Question
	for _, period := range slices.Sorted(maps.Keys(s.questions)) {
		q := s.questions[period]
		q.Tenants = slices.Sorted(maps.Keys(q.tenants))
		all = append(all, q.Question)
	}
	return all
}
