package simcluster

import (
	"fmt"
	"strings"
	"time"
)

// Pair is two successful operations that touched the same tenant. The second started while the first ran, or was the next one after it.
type Pair struct{ First, Second string }

// Coverage counts the data, calls, faults and operations of one or more runs.
type Coverage struct {
	ClusterTime time.Duration
	// Data counts profiles, Deleted counts deleted objects, and Partitions counts the expired partitions whose objects workers have deleted.
	Data, Queries, Jobs, Merges, Deleted, Partitions, Faults int64
	// LongQueues counts the queues that have grown long enough for pages.
	LongQueues int64
	// LargeJobs counts the jobs with more segments than by default.
	LargeJobs  int64
	Operations map[string]int
	Pairs      map[Pair]int
}

// Add adds the coverage of another run.
func (c *Coverage) Add(other Coverage) {
	if c.Pairs == nil {
		c.Operations, c.Pairs = map[string]int{}, map[Pair]int{}
	}
	c.ClusterTime += other.ClusterTime
	c.Merges += other.Merges
	c.LargeJobs += other.LargeJobs
	c.LongQueues += other.LongQueues
	c.Data, c.Queries, c.Jobs = c.Data+other.Data, c.Queries+other.Queries, c.Jobs+other.Jobs
	c.Deleted, c.Partitions, c.Faults = c.Deleted+other.Deleted, c.Partitions+other.Partitions, c.Faults+other.Faults
	for name, n := range other.Operations {
		c.Operations[name] += n
	}
	for pair, n := range other.Pairs {
		c.Pairs[pair] += n
	}
}

func (c Coverage) String() string {
	return fmt.Sprintf("%s of cluster time, %d data, %d queries, %d jobs, %d merges, %d paged queues, "+
		"%d large jobs, %d objects and %d expired partitions deleted, %d faults, %d of %d pairs of operations",
		c.ClusterTime.Round(time.Second), c.Data, c.Queries, c.Jobs, c.Merges, c.LongQueues,
		c.LargeJobs, c.Deleted, c.Partitions, c.Faults, len(c.Pairs), len(kinds)*len(kinds))
}

// Table formats a row for each operation: its number of successes, and then how often each operation followed it. Columns are ordered like rows.
func (c Coverage) Table() string {
	var table strings.Builder
	for _, first := range Operations() {
		fmt.Fprintf(&table, "%-16s %4d |", first, c.Operations[first])
		for _, second := range Operations() {
			fmt.Fprintf(&table, " %3d", c.Pairs[Pair{first, second}])
		}
		table.WriteByte('\n')
	}
	return table.String()
}

func (s *simulation) coverage() Coverage {
	c := Coverage{
		ClusterTime: time.Since(s.model.start), Queries: s.queries.Load(), Jobs: s.compacted.Load(), Deleted: s.deleted.Load(),
		LongQueues: s.longQueues.Load(), LargeJobs: s.largeJobs.Load(),
		Merges: s.merged.Load(), Partitions: s.partitions.Load(), Faults: s.injected.Load(), Operations: map[string]int{}, Pairs: map[Pair]int{},
	}
	for _, t := range s.model.tenants {
		c.Data += int64(len(t.data))
	}
	for i, first := range s.started {
		if !first.succeeded {
			continue
		}
		c.Operations[first.name]++
		for _, second := range s.started[i+1:] {
			if !second.succeeded || first.touched&second.touched == 0 {
				continue
			}
			c.Pairs[Pair{first.name, second.name}]++
			if !second.began.Before(first.ended) {
				break
			}
		}
	}
	return c
}
