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

// Weight is the load that a group puts on a node as a replica and as the leader, beyond the weight of 1 of an empty group. Any
// replica serves queries, so only adds count towards the leader's weight.
type Weight struct{ Replica, Leader int }

// exceeds reports whether w is significantly larger than other: by more than a quarter of w, and by more than 2.
func (w Weight) exceeds(other Weight) bool {
	return w.Replica-other.Replica > max(2, w.Replica/4) || w.Leader-other.Leader > max(2, w.Leader/4)
}

const (
	// These are the weights of a group with the mean load and with the mean size. Weights are lower in a small cluster.
	meanLoadWeight, meanSizeWeight = 16, 8
	// A weight falls only after the load has been lower for this long, so that replicas do not move with the daily cycle.
	fallsAfter = 25 * time.Hour
)

// weightTracker derives the groups' weights from their peak usage. That keeps the weights stable, since each change may move replicas.
type weightTracker struct {
	peaks map[uint64]*peak
	// layout (a hash of the ranges) and nodes are from the last survey. first is when this layout was first seen.
	layout uint64
	nodes  int
	first  planner.Time
}

type peak struct {
	usage
	// heavier and lighter are the times since which every survey has found the group above, or below, its recorded peak.
	heavier, lighter planner.Time
}

// usage is the input for a group's weight: the CPU cores used by all requests and by adds alone, and the size in bytes.
type usage struct{ load, adds, size float64 }

func (h usage) weight(unit vector) Weight {
	return Weight{
		Replica: int(math.Round(meanLoadWeight*h.load/unit[byLoad] + meanSizeWeight*h.size/unit[bySize])),
		Leader:  int(math.Round(meanLoadWeight * h.adds / unit[byLoad])),
	}
}

// layout returns a hash of the range ids, which changes whenever the ranges do.
func (c Cluster) layout() (n uint64) {
	for _, r := range c.Map.GetRanges() {
		n = 31*n + r.GetRangeId()
	}
	return n
}

// stale reports whether the weights are outdated: ranges have changed, a node has joined or left, or a group has no weight yet.
func (s *weightTracker) stale(c Cluster) bool {
	for id, g := range c.Groups {
		if g.Unfit == "" && s.peaks[id] == nil {
			return true
		}
	}
	return s.layout != c.layout() || s.nodes != c.Capacity.Nodes
}

// unit returns the mean peak load and size, to which weights are relative. It is at least urgentFrom.
func (s *weightTracker) unit(c Cluster) vector {
	var all vector
	for _, id := range slices.Sorted(maps.Keys(s.peaks)) {
		all = all.plus(vector{s.peaks[id].load, s.peaks[id].size})
	}
	groups, least := float64(max(1, len(s.peaks))), c.urgentFrom()
	return vector{max(least[byLoad], all[byLoad]/groups), max(least[bySize], all[bySize]/groups)}
}

// weigh updates the peaks from a survey:
//   - All peaks are reset when the ranges change.
//   - All peaks rise to the current usage when one group has been above its peak for a while, or when the node count changes.
//   - A peak falls after a day of lower usage, or soon after a reset, in case the first survey caught a burst.
//   - A group whose size is missing keeps its peak.
func (s *weightTracker) weigh(c Cluster, groups []*nodev1.GroupLoad, missing []uint64) {
	anew, rises := s.layout != c.layout(), s.nodes != c.Capacity.Nodes
	s.layout, s.nodes = c.layout(), c.Capacity.Nodes
	if anew {
		s.first = c.Now
	}
	after, unit, was, usages := c.settings().RebalanceAfterOrDefault(), s.unit(c), s.peaks, map[uint64]usage{}
	s.peaks = map[uint64]*peak{}
	for _, g := range groups {
		id, now := g.GetGroupId(), usage{g.GetBefore().Processors(), g.GetBefore().WriteProcessors(), float64(g.GetBefore().GetBytes())}
		p := was[id]
		switch {
		case slices.Contains(missing, id):
		case p == nil || anew:
			p = &peak{usage: now}
		default:
			p.heavier, p.lighter = c.since(p.heavier, now.weight(unit).exceeds(p.weight(unit))), c.since(p.lighter, p.weight(unit).exceeds(now.weight(unit)))
			if p.lighter != 0 && (c.Now.Sub(p.lighter) >= fallsAfter || c.Now.Sub(s.first) < after) {
				p.usage = now
			}
			usages[id], rises = now, rises || p.heavier != 0 && c.Now.Sub(p.heavier) >= after
		}
		if p != nil {
			s.peaks[id] = p
		}
	}
	for id, now := range usages {
		if p := s.peaks[id]; rises {
			p.usage, p.heavier = usage{max(p.load, now.load), max(p.adds, now.adds), max(p.size, now.size)}, 0
		}
	}
}

// Weights returns the weights of the groups that weigh more than an empty one. steady is false while the weights are about to
// change; nothing should then be moved for balance.
func (p *Pilot) Weights(c Cluster) (weights map[uint64]Weight, steady bool) {
	runs := c.Rebalance.GetState() == clusterv1.Rebalance_STATE_RUNNING && !p.stuck(c)
	if c.off() {
		return nil, !runs
	}
	weights, unit := map[uint64]Weight{}, p.weightTracker.unit(c)
	for id, peak := range p.weightTracker.peaks {
		if w := peak.weight(unit); w != (Weight{}) {
			weights[id] = w
		}
	}
	return weights, !runs && !p.weightTracker.stale(c)
}
