package rebalance

import (
	"maps"
	"math"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Weight is what a group costs a node beyond an empty one, which weighs 1: as a replica, and as the leader. Any
// replica answers queries, so only adds weigh on leaders.
type Weight struct{ Replica, Leader int }

// exceeds tells whether it is a quarter more than another one.
func (w Weight) exceeds(other Weight) bool {
	return w.Replica-other.Replica > max(2, w.Replica/4) || w.Leader-other.Leader > max(2, w.Leader/4)
}

const (
	// What the mean load weighs, and the mean size; less in a small cluster.
	meanLoadWeight, meanSizeWeight = 16, 8
	// A weight falls only after so long: replicas must not follow day and night.
	fallsAfter = 25 * time.Hour
)

// scales keeps weights steady: each change may move replicas. It holds the peak of each group.
type scales struct {
	peaks map[uint64]*peak
	// Of the ranges, and the number of nodes, at the last look; when the ranges were first seen so.
	layout uint64
	nodes  int
	first  planner.Time
}

type peak struct {
	heft
	// Since when each look finds the group heavier, or lighter.
	heavier, lighter planner.Time
}

// heft is what weights are made of: processors of all calls and of adds, and bytes.
type heft struct{ load, adds, size float64 }

func (h heft) weight(unit vector) Weight {
	return Weight{
		Replica: int(math.Round(meanLoadWeight*h.load/unit[byLoad] + meanSizeWeight*h.size/unit[bySize])),
		Leader:  int(math.Round(meanLoadWeight * h.adds / unit[byLoad])),
	}
}

// layout is a number that changes with the ranges.
func (c Cluster) layout() (n uint64) {
	for _, r := range c.Map.GetRanges() {
		n = 31*n + r.GetRangeId()
	}
	return n
}

// stale tells whether ranges have changed, a node has come or left, or a group was not weighed.
func (s *scales) stale(c Cluster) bool {
	for id, g := range c.Groups {
		if g.Unfit == "" && s.peaks[id] == nil {
			return true
		}
	}
	return s.layout != c.layout() || s.nodes != c.Capacity.Nodes
}

// unit is the mean of the peaks.
func (s *scales) unit(c Cluster) vector {
	var all vector
	for _, id := range slices.Sorted(maps.Keys(s.peaks)) {
		all = all.plus(vector{s.peaks[id].load, s.peaks[id].size})
	}
	groups, least := float64(max(1, len(s.peaks))), c.urgentFrom()
	return vector{max(least[byLoad], all[byLoad]/groups), max(least[bySize], all[bySize]/groups)}
}

// weigh takes a look's loads. Peaks begin anew with other ranges. All rise when a group has been heavier for a while,
// and for a new node. One falls after a day, or if its first look has met a burst. A group whose size is missing keeps its own.
func (s *scales) weigh(c Cluster, groups []*nodev1.GroupLoad, missing []uint64) {
	anew, rises := s.layout != c.layout(), s.nodes != c.Capacity.Nodes
	s.layout, s.nodes = c.layout(), c.Capacity.Nodes
	if anew {
		s.first = c.Now
	}
	after, unit, was, hefts := c.settings().RebalanceAfterOrDefault(), s.unit(c), s.peaks, map[uint64]heft{}
	s.peaks = map[uint64]*peak{}
	for _, g := range groups {
		id, now := g.GetGroupId(), heft{g.GetBefore().Processors(), g.GetBefore().WriteProcessors(), float64(g.GetBefore().GetBytes())}
		p := was[id]
		switch {
		case slices.Contains(missing, id):
		case p == nil || anew:
			p = &peak{heft: now}
		default:
			p.heavier, p.lighter = c.since(p.heavier, now.weight(unit).exceeds(p.weight(unit))), c.since(p.lighter, p.weight(unit).exceeds(now.weight(unit)))
			if p.lighter != 0 && (c.Now.Sub(p.lighter) >= fallsAfter || c.Now.Sub(s.first) < after) {
				p.heft = now
			}
			hefts[id], rises = now, rises || p.heavier != 0 && c.Now.Sub(p.heavier) >= after
		}
		if p != nil {
			s.peaks[id] = p
		}
	}
	for id, now := range hefts {
		if p := s.peaks[id]; rises {
			p.heft, p.heavier = heft{max(p.load, now.load), max(p.adds, now.adds), max(p.size, now.size)}, 0
		}
	}
}

// Weights returns those of the groups that have any. They are not steady while they are about to change: nothing is
// to be moved for them then.
func (p *Pilot) Weights(c Cluster) (weights map[uint64]Weight, steady bool) {
	runs := c.Rebalance.GetState() == clusterv1.Rebalance_STATE_RUNNING && !p.stuck(c)
	if c.off() {
		return nil, !runs
	}
	weights, unit := map[uint64]Weight{}, p.scales.unit(c)
	for id, peak := range p.scales.peaks {
		if w := peak.weight(unit); w != (Weight{}) {
			weights[id] = w
		}
	}
	return weights, !runs && !p.scales.stale(c)
}
