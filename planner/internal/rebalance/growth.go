package rebalance

import (
	"time"

	"github.com/skerrydb/skerry/planner"
)

// This file lets a cluster grow in one round (invariant growth-copies-no-replica).

// Nodes have stopped joining once none has for one part in joinsEndPart of the setting rebalance-after.
const joinsEndPart = 5

// joinedWithin reports whether a node has joined within the given time, and after the start of the last rebalance.
func (c Cluster) joinedWithin(d time.Duration) bool {
	for _, n := range c.Map.GetNodes() {
		joined := n.GetJoinedAt()
		later := joined > max(c.Rebalance.GetStartedAt(), c.Map.GetCluster().GetCreatedAt())
		if later && n.Stays() && c.Now.Sub(planner.Time(joined)) < d {
			return true
		}
	}
	return false
}

// joining reports whether further nodes may be starting.
func (c Cluster) joining() bool {
	return c.WantedGroups() > 0 && c.joinedWithin(c.settings().RebalanceAfterOrDefault()/joinsEndPart)
}

// awaitsGroups reports whether new nodes wait for the groups that a rebalance will create on them. The wait is bounded,
// because the operator may never start one.
func (c Cluster) awaitsGroups() bool {
	return c.missingGroups() > 0 && c.joinedWithin(stuckFactor*c.settings().RebalanceAfterOrDefault())
}

// growing reports whether replicas should stay where they are for now. One that moved to a new node would be copied with
// the ranges that it is about to lose, and would probably have to move back.
func (c Cluster) growing() bool {
	return c.awaitsGroups() || c.WantedGroups() > 0 && c.joinedWithin(min(newGroupsTimeout, c.settings().RebalanceAfterOrDefault()))
}

// AwaitsRebalance reports whether replicas and leaders stay uneven until the next rebalance has created its groups.
func (p *Pilot) AwaitsRebalance(c Cluster) bool {
	weights, _ := p.Weights(c)
	return len(weights) > 0 && c.awaitsGroups() && !c.Rebalance.Open()
}
