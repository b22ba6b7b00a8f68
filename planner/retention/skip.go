package retention

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
)

// Since describes an earlier pass over the same ranges with the same periods. Data can have expired since then only in
// the partitions that have become older than one of the periods, and in those that it lists.
type Since struct {
	// At is the time of the pass's first sweep.
	At planner.Time
	// Partitions lists the Plan.Revisit of the pass's sweeps, and the partitions that have got blocks since its start.
	Partitions []planner.Time
}

// explainedMax is the number of kept index shards after which a dry run skips unexpired rows too.
const explainedMax = 10_000

// span is an inclusive interval of the start times of partitions.
type span struct{ first, last planner.Time }

// wantedSpans returns the partitions that the sweep must read. The last span starts with the partitions that are too
// recent to expire, because finding one of them confirms the clock.
func (s *sweep) wantedSpans(horizon planner.Time) (wanted []span) {
	since := s.config.Since
	if since == nil {
		return []span{{0, planner.Never}}
	}
	for _, partition := range since.Partitions {
		wanted = append(wanted, span{partition, partition})
	}
	periods := map[time.Duration]bool{s.config.Periods.Default: true, s.emptyPeriod(): true}
	for _, period := range s.config.Periods.Overrides {
		periods[period] = true
	}
	delete(periods, 0)
	for _, period := range slices.Sorted(maps.Keys(periods)) {
		wanted = append(wanted, span{s.firstOpen(since.At.Add(-period)), s.firstOpen(s.Now.Add(-period)) - 1})
	}
	return append(wanted, span{s.firstOpen(horizon), planner.Never})
}

// firstOpen returns the first partition that does not close before the given time.
func (s *sweep) firstOpen(at planner.Time) planner.Time {
	const length = planner.Time(PartitionDuration)
	return max(0, at.Add(-s.config.Grace-1)) / length * length
}

// skip reports whether nothing can have expired at the given place. If so, it also returns the last place of which that
// is known without a read.
func (s *sweep) skip(at Place) (last Place, skipped bool) {
	if s.config.Explain && s.explained <= explainedMax {
		return at, false
	}
	from := at.Partition
	if at.Tenant != "" && !s.passed(at.Partition, s.shortest) {
		from = from.Add(PartitionDuration) // segments come first, so the rest of the partition belongs to tenants
	}
	next := planner.Never
	for _, wanted := range s.wanted {
		if first := max(wanted.first, from); first <= wanted.last {
			next = min(next, first)
		}
	}
	if next > at.Partition {
		return Place{Partition: next - second}, true
	}
	if at.Tenant != "" && !s.passed(at.Partition, s.config.Periods.Of(at.Tenant)) {
		return s.lastUnexpired(at), true
	}
	return at, false
}

// lastUnexpired returns the end of the rows that can be skipped together with an unexpired tenant's. Before the default
// period has passed, those reach nearly up to the next tenant whose own period has: to "team-4", if that is "team-42".
func (s *sweep) lastUnexpired(at Place) Place {
	if s.passed(at.Partition, s.config.Periods.Default) {
		return Place{at.Partition, at.Tenant, math.MaxUint32}
	}
	first, _ := slices.BinarySearch(s.overridden, at.Tenant)
	for _, tenant := range s.overridden[first:] {
		if s.passed(at.Partition, s.config.Periods.Of(tenant)) {
			return Place{at.Partition, max(at.Tenant, tenant[:len(tenant)-1]), math.MaxUint32}
		}
	}
	return Place{Partition: at.Partition.Add(PartitionDuration) - second}
}

// passed reports whether a period has passed since a partition closed.
func (s *sweep) passed(partition planner.Time, period time.Duration) bool {
	cutoff, ends := marker(s.Now, period)
	return ends && s.closes(partition) < cutoff
}

// revisit makes the next pass read a row's partition again, unless the row only waits for a period to pass.
func (s *sweep) revisit(row Row) {
	emptySegments := row.Tenant == "" && row.Blocks == 0 && s.config.EmptyAfter > 0
	if emptySegments && !s.passed(row.Partition, s.emptyPeriod()) {
		return
	}
	if n := len(s.Revisit); n == 0 || s.Revisit[n-1] != row.Partition {
		s.Revisit = append(s.Revisit, row.Partition)
	}
}
