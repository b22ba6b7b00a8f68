package rebalance

import (
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// streamGroupsOfLastRebalance returns the number of stream groups that an operator requested before the data format had the setting
// stream-groups, or 0. The directory keeps only the latest rebalance, so each manual rebalance stores the number again. As in
// earlier releases, the number ends when a node leaves, and rebalance=auto ignores it.
func (c Cluster) streamGroupsOfLastRebalance() uint32 {
	chosen := c.Rebalance.GetGoal().GetStreamGroups()
	left := slices.ContainsFunc(c.Map.GetNodes(), func(n *clusterv1.Node) bool {
		return !n.Stays() && n.GetStateSince() > c.Rebalance.GetStartedAt()
	})
	if chosen == 0 || left || c.automatic() {
		return 0
	}
	holders := map[uint64]bool{}
	for _, r := range c.ranges(&clusterv1.RangeRef{Keyspace: streams}) {
		holders[r.GetGroupId()] = true
	}
	return max(chosen, uint32(len(holders)))
}
