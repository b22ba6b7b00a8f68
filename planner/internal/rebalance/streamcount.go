package rebalance

import (
	"fmt"
	"math"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// usableAdds is the fraction of a group's AddBlock rate limit (the setting group-adds) that plans may use.
const usableAdds = 0.75

// streamCount is the number of groups that should share the streams.
type streamCount struct {
	have, want int
	why        string
	// overloaded is set if the groups that have the streams are near their AddBlock rate limit.
	overloaded bool
}

// countStreamGroups returns how many groups should own streams. The number normally follows from the number of nodes. An operator
// may choose another number, and a high rate of AddBlock calls may require more groups. When the number shrinks, enough groups
// remain for three times the current AddBlock rate, so that streams do not move back and forth with the daily load cycle.
func (c Cluster) countStreamGroups(goal *clusterv1.RebalanceGoal, have int, adds float64) streamCount {
	if asked := int(goal.GetStreamGroups()); asked > 0 {
		return streamCount{have: have, want: asked, why: fmt.Sprintf("the rebalance request asks for %d of the groups to own streams", asked)}
	}
	groupsFor := func(adds float64) int {
		return int(math.Ceil(adds / (usableAdds * float64(c.settings().GroupAddsOrDefault()))))
	}
	chosen := int(c.ChosenStreamGroups())
	least, why := c.Capacity.StreamGroups, fmt.Sprintf("given the number of nodes, %d of the groups should own streams", c.Capacity.StreamGroups)
	switch {
	case chosen > 0:
		least, why = chosen, fmt.Sprintf("an operator chose to have %d of the groups own streams", chosen)
	case c.Capacity.Nodes == 1:
		least = min(have, 2) // skerry serve starts with two stream groups
	}
	enough := max(least, groupsFor(3*adds))
	switch {
	case groupsFor(adds) > max(have, least):
		return streamCount{have, groupsFor(adds), fmt.Sprintf("%.0f AddBlock calls per second need %d groups", adds, groupsFor(adds)), true}
	case least > have:
		return streamCount{have, least, why, groupsFor(adds) > have}
	case enough < have && (c.automatic() || c.nodeLeftSince(0)):
		// Reduce the number of stream groups only if rebalancing is automatic, or after a node has left. In other cases the current
		// number may be one that the operator chose with `skerry init`.
		return streamCount{have: have, want: enough, why: fmt.Sprintf(
			"%d of the groups should own streams, given the number of nodes and %.0f AddBlock calls per second", enough, adds)}
	}
	return streamCount{have: have, want: have}
}

// filling raises the number of groups that own streams, for a rebalance that fills newly created groups with data. If segments make
// up much of the data, the new groups can get their fair share of the data only by taking streams.
func (s streamCount) filling(segmentBytes, tenantBytes uint64, groups int) streamCount {
	all := float64(segmentBytes + tenantBytes)
	if all <= countsFrom[bySize] {
		return s
	}
	shares := float64(groups) * float64(segmentBytes) / all
	if want := int(math.Round(shares)); want > s.want {
		s.want, s.why = want, fmt.Sprintf("segments make up %.1f times a group's fair share of the data", shares)
	}
	return s
}

// ChosenStreamGroups returns the number of stream groups that an operator requested in an earlier rebalance, or 0 if the nodes
// have changed too much since then. The directory keeps only the latest rebalance, so each manual rebalance must store the number
// again.
func (c Cluster) ChosenStreamGroups() uint32 {
	chosen, since := c.Rebalance.GetGoal().GetStreamGroups(), c.Rebalance.GetStartedAt()
	if chosen == 0 && c.Rebalance.GetGoal().GetFill() && !c.Rebalance.Open() {
		// A rebalance that filled new groups may have moved streams into them. The resulting number counts as the operator's choice too.
		chosen = uint32(c.Capacity.StreamGroups)
	}
	joined := slices.ContainsFunc(c.Map.GetNodes(), func(n *clusterv1.Node) bool { return n.GetJoinedAt() > since })
	if chosen == 0 || c.automatic() || c.nodeLeftSince(since) || joined && int(chosen) < c.Capacity.StreamGroups {
		return 0
	}
	holders := map[uint64]bool{}
	for _, r := range c.ranges(&clusterv1.RangeRef{Keyspace: streams}) {
		holders[r.GetGroupId()] = true
	}
	return max(chosen, uint32(len(holders)))
}

func (c Cluster) nodeLeftSince(unixNano int64) bool {
	return slices.ContainsFunc(c.Map.GetNodes(), func(n *clusterv1.Node) bool { return !n.Stays() && n.GetStateSince() > unixNano })
}
