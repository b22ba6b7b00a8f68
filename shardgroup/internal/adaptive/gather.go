package adaptive

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/adaptive"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	gatherTimeout = 5 * time.Second
	// gatherAtOnce limits the nodes that are queried in parallel, because each response may be several megabytes.
	gatherAtOnce = 8
	// maxPages limits the pages read from one node. A node that stays within the limits on its counters never has this many.
	maxPages = 2 * (maxCounters/pageCounters + (maxNamesBytes+64*maxCounters)/pageBytes)
)

// gathered remembers the last counter values read from each process. It is not safe for concurrent use.
type gathered struct {
	cluster Cluster
	clock   func() planner.Time
	// first is when the nodes were first queried, or 0 if they have not been yet.
	first     planner.Time
	processes map[string]*counted
	// dropped is the number of counters that the nodes have dropped since they were first queried.
	dropped uint64
}

// counted holds the last values read from one process.
type counted struct {
	at      planner.Time
	bytes   map[uint64]uint64 // by counter number
	dropped uint64
}

func newGathered(cluster Cluster, clock func() planner.Time) *gathered {
	return &gathered{cluster: cluster, clock: clock, processes: map[string]*counted{}}
}

// answer is the complete response of one node, with all pages.
type answer struct {
	process     string
	at          planner.Time
	countingFor time.Duration
	counters    []*nodev1.PlacementCounter
	dropped     uint64
}

type addSample func(by string, key adaptive.Key, bytes uint64, from, to planner.Time)

// ask queries all nodes, and calls add for each counter that has grown. It returns the number of nodes that responded, the number that
// failed, and their errors.
func (g *gathered) ask(ctx context.Context, timeout time.Duration, add addSample) (answered, failed int, err error) {
	if g.first == 0 {
		g.first = g.clock()
	}
	nodes := g.cluster.Nodes()
	answers := make([]answer, len(nodes))
	faults := make([]error, len(nodes))
	var all errgroup.Group
	all.SetLimit(gatherAtOnce)
	for i, node := range nodes {
		all.Go(func() error {
			limited, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			answers[i], faults[i] = g.askOne(limited, node)
			if faults[i] != nil {
				faults[i] = fmt.Errorf("cannot read the placement counters of node %s: %w", node, faults[i])
			}
			return nil
		})
	}
	_ = all.Wait() // The errors are in faults.
	for i, a := range answers {
		if faults[i] != nil {
			failed++
			continue
		}
		answered++
		g.take(a, add)
	}
	return answered, failed, errors.Join(faults...)
}

func (g *gathered) askOne(ctx context.Context, node string) (answer, error) {
	var all answer
	after := uint64(0)
	for range maxPages {
		page, err := g.cluster.Samples(ctx, node, &nodev1.PlacementSamplesRequest{After: after})
		if err != nil {
			return answer{}, err
		}
		if all.process == "" {
			all.process, all.at, all.countingFor = page.GetProcessId(), g.clock(), time.Duration(page.GetCountingFor())
		}
		if page.GetProcessId() != all.process || all.process == "" {
			return answer{}, errors.New("the node restarted between two pages of its response")
		}
		all.counters = append(all.counters, page.GetCounters()...)
		all.dropped = page.GetDropped()
		if !page.GetMore() {
			return all, nil
		}
		last := len(page.GetCounters()) - 1
		if last < 0 || page.GetCounters()[last].GetNumber() <= after {
			return answer{}, errors.New("a page of the response does not continue where the previous page ended")
		}
		after = page.GetCounters()[last].GetNumber()
	}
	return answer{}, fmt.Errorf("the response has more than %d pages", maxPages)
}

// take calls add with the growth of each of a node's counters. A process that is seen for the first time has no earlier values to compare with. If it started
// after the manager's first query, its values count as growth from zero. If it started earlier, they are only a baseline.
func (g *gathered) take(a answer, add addSample) {
	before := g.processes[a.process]
	if before == nil {
		before = &counted{at: a.at, dropped: a.dropped}
		if began := a.at.Add(-a.countingFor); began >= g.first {
			before = &counted{at: began, bytes: map[uint64]uint64{}}
		}
	}
	g.dropped += a.dropped - before.dropped
	now := &counted{at: a.at, dropped: a.dropped, bytes: make(map[uint64]uint64, len(a.counters))}
	for _, c := range a.counters {
		now.bytes[c.GetNumber()] = c.GetBytes()
		if seen := before.bytes[c.GetNumber()]; before.bytes != nil && c.GetBytes() > seen {
			key := adaptive.Key{Tenant: c.GetTenant(), Dataset: c.GetDataset(), Shard: c.GetShard(), Owner: c.GetOwner()}
			add(a.process, key, c.GetBytes()-seen, before.at, a.at)
		}
	}
	g.processes[a.process] = now
}

// forget drops the processes that have not responded within the given time.
func (g *gathered) forget(after time.Duration) {
	now := g.clock()
	maps.DeleteFunc(g.processes, func(_ string, c *counted) bool { return now.Sub(c.at) > after })
}
