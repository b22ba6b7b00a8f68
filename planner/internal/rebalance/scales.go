package rebalance

import (
	"cmp"
	"math"

	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Weight is what a group costs a node beyond an empty one, which weighs 1: as a replica, and as the leader. Any
// replica answers queries, so only adds weigh on leaders.
type Weight struct{ Replica, Leader int }

// What the mean load weighs, and the mean size.
const meanLoadWeight, meanSizeWeight = 16, 8

// scales keeps weights steady: each change may move replicas.
type scales struct {
	weights map[uint64]Weight
	// What they were taken of; zero before the first time.
	of layout
	// Since when others are measured.
	differing planner.Time
}

// layout changes when ranges have moved, or nodes or groups have come.
type layout struct {
	ranges        uint64
	nodes, groups int
}

func (c Cluster) layout() layout {
	l := layout{nodes: len(c.Map.GetNodes()), groups: len(c.Groups)}
	for _, r := range c.Map.GetRanges() {
		l.ranges = 31*l.ranges + r.GetRangeId()
	}
	return l
}

func (s *scales) stale(c Cluster) bool { return s.of != c.layout() }

// weigh takes other weights for another layout, or if they have differed by a quarter for as long as the settings ask.
func (s *scales) weigh(c Cluster, groups []*nodev1.GroupLoad) {
	var mean, most vector
	for _, g := range groups {
		for measure, has := range vectorOf(g.GetBefore()) {
			mean[measure], most[measure] = mean[measure]+has/float64(len(groups)), max(most[measure], has)
		}
	}
	for measure := range measures {
		if most[measure] < c.urgentFrom()[measure]/4 { // a node has several groups
			mean[measure] = 0
		}
	}
	far := func(a, b int) bool { return max(a, b)-min(a, b) > max(2, max(a, b)/4) }
	weights, differs := map[uint64]Weight{}, false
	for _, g := range groups {
		all, adds := vectorOf(g.GetBefore()).over(mean), vector{byLoad: g.GetBefore().WriteProcessors()}.over(mean)
		w := Weight{int(math.Round(meanLoadWeight*all[byLoad] + meanSizeWeight*all[bySize])), int(math.Round(meanLoadWeight * adds[byLoad]))}
		if w != (Weight{}) {
			weights[g.GetGroupId()] = w
		}
		was := s.weights[g.GetGroupId()]
		differs = differs || far(w.Replica, was.Replica) || far(w.Leader, was.Leader)
	}
	if s.differing = cmp.Or(s.differing, c.Now); !differs {
		s.differing = 0
	}
	if s.stale(c) || differs && c.Now.Sub(s.differing) >= c.settings().RebalanceAfterOrDefault() {
		*s = scales{weights: weights, of: c.layout()}
	}
}

// Weights returns those of the groups that have any. They are not steady while they are about to change: nothing is
// to be moved for them then.
func (p *Pilot) Weights(c Cluster) (weights map[uint64]Weight, steady bool) {
	runs := c.Rebalance.GetState() == clusterv1.Rebalance_STATE_RUNNING && !p.stuck(c)
	if c.off() {
		return nil, !runs
	}
	return p.scales.weights, !runs && !p.scales.stale(c)
}
