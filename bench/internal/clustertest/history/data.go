package history

import (
	"math"
	"slices"
)

// Datum identifies one unit of added data. The serial numbers within a lane should have few gaps, because the checker's memory grows
// with the highest serial number.
type Datum struct {
	// Lane is the unit that a query selects, such as a tenant.
	Lane uint32
	// Serial is the datum's sequence number within its lane.
	Serial uint32
}

// Add is an attempt to add a datum. Attempts may be repeated.
type Add struct {
	Datum
	// Point marks a subset of a lane's data that a query must read from one consistent state. If a response contains a datum X, it
	// must also contain every datum with the same Point that was acknowledged before the first attempt to add X. 0 means that there is
	// no such guarantee.
	Point        uint32
	Call, Return int64
}

// Query is a successful query for one lane.
type Query struct {
	Lane         uint32
	Call, Return int64
	// The query asked for the serials First to Last. The response may contain other serials too.
	First, Last uint32
	// Found lists the serials in the response, including duplicates.
	Found []uint32
}

// Data is a history of adds and queries. It is safe for concurrent use. Check covers the calls recorded before it starts.
type Data struct {
	adds    log[Add]
	queries log[Query]
}

// Add records an attempt to add a datum.
func (d *Data) Add(a Add) { d.adds.record(a) }

// Query records a successful query.
func (d *Data) Query(q Query) { d.queries.record(q) }

// Report is the result of a check, with the number of observations that it is based on.
type Report struct {
	Violations
	// The number of data items that were attempted, and of those that were acknowledged.
	Data, Acknowledged int
	Queries            int
	// Found and Absent count how often a query did and did not find a datum that it asked for.
	Found, Absent int
}

// state summarizes the history of one datum.
type state struct {
	called int64 // time of the first attempt; math.MaxInt64 if there was none
	acked  int64 // time of the first acknowledgement; math.MaxInt64 if there was none
	last   int64 // time of the last attempt
	// seen is the earliest end of a query that found the datum, or math.MaxInt64 if none did.
	seen  int64
	point uint32
	found int32 // occurrences in the query being checked
}

// visible returns the time after which every new query must find the datum.
func (s *state) visible() int64 { return min(s.acked, s.seen) }

type judge struct {
	lanes  map[uint32][]state
	report Report
	// latest maps each Add.Point to a time: the start of the newest datum's first add attempt, among the data that the current query
	// found.
	latest map[uint32]int64
}

// The kinds of violation that Data.Check reports.
const (
	RuleLost      = "acknowledged, not found"
	RuleEarly     = "found before it was added"
	RuleVanished  = "found, then not found"
	RuleTwice     = "found twice in one response"
	RuleTorn      = "response is not a consistent state"
	RuleBackwards = "call ends before it starts"
)

// Check checks that the history is linearizable. Each datum is a register that only changes from absent to present, so it can be
// checked on its own. There must be a time between its first attempt and its acknowledgement at which the change is consistent with
// all queries.
func (d *Data) Check() Report {
	j := &judge{lanes: map[uint32][]state{}, latest: map[uint32]int64{}}
	queries := d.queries.list()
	for _, a := range d.adds.list() {
		j.add(a)
	}
	for i := range queries {
		j.see(&queries[i])
	}
	for i := range queries {
		j.judge(&queries[i])
	}
	j.report.Queries = len(queries)
	for _, lane := range j.lanes {
		for i := range lane {
			if lane[i].called != math.MaxInt64 {
				j.report.Data++
			}
			if lane[i].acked != math.MaxInt64 {
				j.report.Acknowledged++
			}
		}
	}
	return j.report
}

// states returns the states of a lane, extended to cover the given serials.
func (j *judge) states(lane uint32, serials ...uint32) []state {
	states := j.lanes[lane]
	if len(serials) == 0 {
		return states
	}
	for last := slices.Max(serials); uint64(len(states)) <= uint64(last); {
		states = append(states, state{called: math.MaxInt64, acked: math.MaxInt64, seen: math.MaxInt64})
	}
	j.lanes[lane] = states
	return states
}

func (j *judge) add(a Add) {
	if a.Return != Unknown && a.Return < a.Call {
		j.report.add(RuleBackwards, "add of %v ended at %s, before it began at %s", a.Datum, at(a.Return), at(a.Call))
	}
	s := &j.states(a.Lane, a.Serial)[a.Serial]
	s.called, s.last, s.point = min(s.called, a.Call), max(s.last, a.Call), a.Point
	if a.Return != Unknown {
		s.acked = min(s.acked, a.Return)
	}
}

// see records the data that a query found, and reports any that had not been added yet.
func (j *judge) see(q *Query) {
	if q.Return < q.Call {
		j.report.add(RuleBackwards, "query ended at %s, before it began at %s", at(q.Return), at(q.Call))
	}
	states := j.states(q.Lane, q.Found...)
	for _, serial := range q.Found {
		s := &states[serial]
		s.seen = min(s.seen, q.Return)
		if q.Return < s.called {
			j.report.add(RuleEarly, "%v was found by the query [%s, %s]; first attempt to add it: %s",
				Datum{q.Lane, serial}, at(q.Call), at(q.Return), at(s.called))
		}
	}
}

func (j *judge) judge(q *Query) {
	clear(j.latest)
	states := j.lanes[q.Lane]
	for _, serial := range q.Found {
		s := &states[serial]
		s.found++
		if s.found == 2 {
			j.report.add(RuleTwice, "%v was found by the query [%s, %s]; first attempt to add it: %s, last attempt: %s",
				Datum{q.Lane, serial}, at(q.Call), at(q.Return), at(s.called), at(s.last))
		}
		if s.point != 0 && s.called != math.MaxInt64 && s.called > j.latest[s.point] {
			j.latest[s.point] = s.called
		}
	}
	for serial := uint64(q.First); serial <= uint64(q.Last) && serial < uint64(len(states)); serial++ {
		s := &states[serial]
		switch {
		case s.found > 0:
			j.report.Found++
		case s.called != math.MaxInt64:
			j.report.Absent++
			j.absent(q, Datum{q.Lane, uint32(serial)}, s)
		}
	}
	for _, serial := range q.Found {
		states[serial].found = 0
	}
}

// absent checks whether a query was allowed to miss a datum that it asked for.
func (j *judge) absent(q *Query, datum Datum, s *state) {
	switch {
	case q.Call > s.acked:
		j.report.add(RuleLost, "%v was acknowledged at %s, but the query [%s, %s] does not find it", datum, at(s.acked), at(q.Call), at(q.Return))
	case q.Call > s.seen:
		j.report.add(RuleVanished, "%v was found by a query that ended at %s, but the query [%s, %s] does not find it",
			datum, at(s.seen), at(q.Call), at(q.Return))
	case s.point != 0 && s.visible() < j.latest[s.point]:
		j.report.add(RuleTorn, "%v was stored by %s; the query [%s, %s] misses it, but finds a datum of the same point that was first added at %s",
			datum, at(s.visible()), at(q.Call), at(q.Return), at(j.latest[s.point]))
	}
}
