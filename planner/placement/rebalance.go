package placement

import (
	"fmt"

	"github.com/skerrydb/skerry/planner/internal/rebalance"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// Ranges are placed on groups as replicas are on nodes; ../internal/rebalance/DESIGN.md explains how.
type (
	// Ranges is a picture as those see it who move ranges.
	Ranges = rebalance.Cluster
	// Survey is what the nodes measured.
	Survey = rebalance.Survey
	// Pilot decides when ranges move, and has them moved.
	Pilot = rebalance.Pilot
	// Weight is what a group costs a node beyond an empty one.
	Weight = rebalance.Weight
)

// JudgeRanges works out which groups may give ranges, and which may take them.
func JudgeRanges(p Picture, c Config, operations []*clusterv1.Operation) Ranges {
	out := Ranges{Map: p.Map, Operations: operations, Rebalance: p.Rebalance, Now: p.Now, Groups: map[uint64]rebalance.Group{}, Room: map[string]uint64{}}
	w := newWorld(p, c)
	if w == nil {
		return out
	}
	for _, n := range w.nodes {
		// What is copied lies in the log and in the store, for a while. Half of what is free stays so.
		if disk := n.report.GetDisk(); disk.GetTotalBytes() > 0 {
			out.Room[n.id] = disk.GetFreeBytes() / 4
		}
	}
	most := 0
	for _, g := range w.groups {
		if voters, _ := g.count(); g.id != DirectoryGroup {
			most = max(most, min(voters, g.factor))
		}
	}
	out.Busy = w.adding+w.addingSmall > 0
	out.Capacity = clusterv1.CapacityOf(p.Map.GetNodes(), Factor(w.settings, 0))
	if nodes := w.nodesForGroup(false); len(nodes) >= max(most, 1) {
		out.NewGroup = rebalance.NewGroup{Nodes: nodes, StreamNodes: w.nodesForGroup(true)}
	}
	for _, g := range w.groups {
		if g.id == DirectoryGroup {
			continue
		}
		judged := rebalance.Group{Unfit: g.unfit(), Closed: g.closed(most), Leaving: g.state == clusterv1.GroupState_GROUP_STATE_LEAVING}
		if leader := g.leading(); leader != nil {
			judged.Leader = leader.nodeID
		}
		for _, r := range g.rows {
			judged.Nodes = append(judged.Nodes, r.nodeID)
		}
		out.Groups[g.id], out.Busy = judged, out.Busy || judged.Leaving
	}
	return out
}

// unfit says why no range comes or goes; empty if one may.
func (g *group) unfit() string {
	switch voters, alive := g.count(); {
	case g.state == clusterv1.GroupState_GROUP_STATE_CREATING:
		return "being created"
	case g.state == clusterv1.GroupState_GROUP_STATE_LEAVING:
		return "being removed"
	case voters > 0 && alive < quorum(voters):
		return "no quorum"
	case voters == 0 || g.leading() == nil:
		return "no leader"
	}
	return ""
}

// closed says why a range would be worse off in the group than in one with so many voters; empty if it would not.
func (g *group) closed(most int) string {
	voters, alive := g.count()
	slow := 0
	for _, r := range g.voters() {
		if r.node != nil && r.node.diskShort() {
			return fmt.Sprintf("the disk of node %s is short of space", r.nodeID)
		}
		slow += yes(r.node != nil && r.node.slow)
	}
	switch {
	case voters == 0: // nobody has told
	case voters < most:
		return fmt.Sprintf("%s, where others have %d", count(voters, "voter"), most)
	case alive < most:
		return fmt.Sprintf("%d of %d voters alive", alive, voters)
	case slow >= quorum(voters):
		return "most voters have slow disks"
	}
	return ""
}
