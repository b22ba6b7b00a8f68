package placement

import (
	"fmt"

	"github.com/skerrydb/skerry/planner/internal/rebalance"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// These aliases expose the planner that places ranges on groups; see ../internal/rebalance/DESIGN.md.
type (
	// Ranges is the snapshot of the cluster that the rebalancer works on.
	Ranges = rebalance.Cluster
	// Survey holds the load and sizes that the nodes measured.
	Survey = rebalance.Survey
	// Pilot decides when ranges move, and returns the steps that move them.
	Pilot = rebalance.Pilot
	// Weight is the load that a group puts on a node, beyond that of an empty group.
	Weight = rebalance.Weight
)

// JudgeRanges determines which groups can give up ranges, and which can receive them.
func JudgeRanges(p Picture, c Config, operations []*clusterv1.Operation) Ranges {
	out := Ranges{Map: p.Map, Operations: operations, Rebalance: p.Rebalance, Now: p.Now, Groups: map[uint64]rebalance.Group{}, Room: map[string]uint64{}}
	w := newWorld(p, c)
	if w == nil {
		return out
	}
	out.AliveWithin = c.AliveWithin
	out.CPUs = map[string]*nodev1.CPUReport{}
	for _, n := range w.nodes {
		if cpu := n.report.GetCpu(); cpu != nil && n.alive {
			out.CPUs[n.id] = cpu
		}
		// A node can take range data up to a quarter of its free disk space. Half of the free space is kept in reserve. The other
		// half must hold the copied data twice for a while: in the Raft log and in the store.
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
	var present []*clusterv1.Node
	for _, row := range p.Map.GetNodes() {
		n := w.byID[row.GetNodeId()]
		out.Running += yes(n.alive && row.Stays())
		// As for a learner, a restart or an election of the controller is too short to count.
		if n.alive || !n.dead && n.silent <= c.LearnerSilence {
			present = append(present, row)
		}
	}
	out.Capacity = clusterv1.CapacityOf(p.Map.GetNodes(), Factor(w.settings, 0))
	out.Present = clusterv1.CapacityOf(present, Factor(w.settings, 0))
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
	for _, g := range p.Map.GetGroups() {
		if judged := out.Groups[g.GetGroupId()]; g.Reserved() {
			judged.Reserved = true
			out.Groups[g.GetGroupId()] = judged
		}
	}
	return out
}

// unfit returns the reason why the group can neither give up nor receive ranges, or "" if it can.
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

// closed returns the reason why the group must not receive ranges, or "" if it may. To receive ranges, a group needs at least the
// given number of live voters. In addition, no voter's disk may be short of space, and the majority of the disks must not be slow.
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
	case voters == 0: // the membership has not been reported yet
	case voters < most:
		return fmt.Sprintf("the group has only %s, while other groups have %d", count(voters, "voter"), most)
	case alive < most:
		return fmt.Sprintf("%d of %d voters alive", alive, voters)
	case slow >= quorum(voters):
		return "most voters have slow disks"
	}
	return ""
}

// MovesMade returns a rebalance's progress, as a number and in words. The text is empty if the leader reports none:
// before there is a plan, and once the rebalance is done, when its outcome has the count.
func MovesMade(status *nodev1.RebalanceStatus) (made int, text string) {
	for _, stage := range status.GetStages() {
		if stage == nodev1.RebalanceStatus_STAGE_DONE {
			made++
		}
	}
	if len(status.GetStages()) == 0 {
		return 0, ""
	}
	return made, fmt.Sprintf("%d of %d moves made", made, len(status.GetStages()))
}
