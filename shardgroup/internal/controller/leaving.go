package controller

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// removeGroup marks a group as leaving, so that its ranges move to other groups. The controller removes the group once it is empty.
func (o *operating) removeGroup(ctx context.Context, want *nodev1.RemoveGroupAction) (*nodev1.OperateResponse, error) {
	id := want.GetGroupId()
	group := o.findGroup(id)
	if group == nil {
		return nil, fmt.Errorf("%w: there is no group %d: see skerry groups", fault.ErrBadRequest, id)
	}
	steps := []string{fmt.Sprintf("group %d stays, with the ranges that it still has", id)}
	if !want.GetKeep() {
		steps = []string{fmt.Sprintf("the ranges of group %d move to the groups with the least data, one after the other", id), "then its replicas are removed"}
		for _, r := range o.picture.Map.GetRanges() {
			if r.GetGroupId() == id {
				steps = append(steps, fmt.Sprintf("range %d will be moved", r.GetRangeId()))
			}
		}
		if group.Reserved() {
			steps = append(steps, fmt.Sprintf("tenant %q shares a group with others again", group.GetTenant()))
		}
		steps = o.besideRebalance(steps)
	}
	return o.change(ctx, steps, &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_LeaveGroup{
		LeaveGroup: &raftlogv1.LeaveGroup{GroupId: id, Stays: want.GetKeep()}}})
}

// emptyGroups takes the next step for a leaving group: it starts to move one of the group's ranges, or removes the group if it is
// empty. It reports whether the directory has changed.
func (c *Controller) emptyGroups(ctx context.Context, picture placement.Picture, operations []*clusterv1.Operation) bool {
	for _, group := range picture.Map.GetGroups() {
		if group.GetState() != clusterv1.GroupState_GROUP_STATE_LEAVING {
			continue
		}
		change := emptying(picture, operations, group.GetGroupId())
		if change == nil {
			continue
		}
		change.Actor, change.Reason = "controller", fmt.Sprintf("group %d is to be removed", group.GetGroupId())
		attempt, cancel := context.WithTimeout(ctx, c.stretch(stepTimeout))
		_, changed, err := Change(attempt, c.group, raft.NewRequestID(), change)
		cancel()
		if id := fmt.Sprint(group.GetGroupId()); c.count("empty-group", id, "empty group "+id, err) && changed {
			return true
		}
	}
	return false
}

// emptying returns the next change for a leaving group, or nil if the group must wait, for example for a move in progress.
func emptying(picture placement.Picture, operations []*clusterv1.Operation, id uint64) *raftlogv1.DirectoryChange {
	for _, op := range operations {
		about := op.GetGroupId() == id || slices.ContainsFunc(op.GetAfter(), func(r *clusterv1.Range) bool { return r.GetGroupId() == id })
		if about && !op.Ended() {
			return nil
		}
	}
	for _, r := range picture.Map.GetRanges() {
		if r.GetGroupId() != id {
			continue
		}
		target := lightest(picture)
		if target == 0 {
			return nil
		}
		return &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_StartMove{
			StartMove: &raftlogv1.StartMove{RangeId: r.GetRangeId(), Epoch: r.GetEpoch(), GroupId: target}}}
	}
	// A group may hold tombstones outside its own ranges ("strays"). If the data format allows handing them to their owners, keep the group until it has
	// handed over all of them.
	if picture.Map.GetCluster().Supports(clusterv1.FeatureStrayHandover) && !reportedEmpty(picture, id) {
		return nil
	}
	return &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_RemoveGroup{RemoveGroup: &raftlogv1.RemoveGroup{GroupId: id}}}
}

// reportedEmpty reports whether a group's leader says that the group holds nothing. A report of a deposed leader, or from before the
// current map, does not count: the group may have had ranges since.
func reportedEmpty(picture placement.Picture, id uint64) bool {
	r := leading(picture)[id]
	for _, view := range picture.Nodes {
		for _, replica := range view.Report.GetReplicas() {
			if replica.GetGroupId() == id && replica.GetTerm() > r.GetTerm() ||
				replica == r && view.Report.GetMapVersion() < picture.Map.GetCluster().GetMapVersion() {
				return false
			}
		}
	}
	return r != nil && !r.GetStrays() && len(r.GetRanges())+len(r.GetMoves()) == 0
}

// lightest returns the active shared group with the fewest blocks, among the groups that have a leader. It returns 0 if there is none.
func lightest(picture placement.Picture) uint64 {
	ranges := map[uint64]int{}
	for _, r := range picture.Map.GetRanges() {
		ranges[r.GetGroupId()]++
	}
	blocks := map[uint64]uint64{}
	for _, view := range picture.Nodes {
		for _, replica := range view.Report.GetReplicas() {
			blocks[replica.GetGroupId()] = max(blocks[replica.GetGroupId()], replica.GetBlocks())
		}
	}
	var candidates []uint64
	for _, group := range picture.Map.GetGroups() {
		id := group.GetGroupId()
		shared := id != clusterv1.DirectoryGroup && !group.Reserved()
		if shared && group.GetState() == clusterv1.GroupState_GROUP_STATE_ACTIVE && leaderOf(picture, id) != "" {
			candidates = append(candidates, id)
		}
	}
	if len(candidates) == 0 {
		return 0
	}
	return slices.MinFunc(candidates, func(a, b uint64) int {
		return cmp.Or(cmp.Compare(blocks[a], blocks[b]), cmp.Compare(ranges[a], ranges[b]), cmp.Compare(a, b))
	})
}
