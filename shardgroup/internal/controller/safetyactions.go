package controller

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// safeguard carries out an operator's request that concerns backups, restores or replica comparisons.
func (o *operating) safeguard(ctx context.Context) (*nodev1.OperateResponse, error) {
	if err := clusterv1.NeedsFormat("this", clusterv1.FeatureBackups.Format(), o.picture.Map.GetCluster().FormatOrFirst()); err != nil {
		return nil, fmt.Errorf("%w: %w", fault.ErrUnwise, err)
	}
	change := &raftlogv1.DirectoryChange{}
	switch action := o.request.GetAction().(type) {
	case *nodev1.OperateRequest_RecoverGroups:
		return o.recoverGroups(ctx, action.RecoverGroups)
	case *nodev1.OperateRequest_RecordBackup:
		// If a backup schedule is set, record only scheduled backups, so that a manual backup cannot hide that scheduled ones are
		// failing. A backup is manual if its request has the Actor field set.
		if cluster := o.picture.Map.GetCluster(); cluster.GetSettings().GetBackupTo() != "" && o.request.GetActor() != "" {
			return &nodev1.OperateResponse{MapVersion: cluster.GetMapVersion()}, nil
		}
		change.Change = &raftlogv1.DirectoryChange_RecordBackup{RecordBackup: action.RecordBackup}
	case *nodev1.OperateRequest_AdvanceRestoration:
		return o.advanceRestoration(ctx, action.AdvanceRestoration)
	case *nodev1.OperateRequest_AskComparisons:
		change.Change = &raftlogv1.DirectoryChange_AskComparisons{AskComparisons: action.AskComparisons}
	}
	return o.change(ctx, nil, change)
}

// recoverGroups replaces groups that have lost their majority with new groups.
func (o *operating) recoverGroups(ctx context.Context, want *clusterv1.Restoration) (*nodev1.OperateResponse, error) {
	cluster := o.picture.Map.GetCluster()
	if last := cluster.GetRestoration(); last != nil && last.GetBackupId() == want.GetBackupId() {
		return &nodev1.OperateResponse{MapVersion: cluster.GetMapVersion()}, nil
	}
	for _, id := range cluster.GetRestoration().GetGroupIds() {
		if o.halfRestored(id) && !slices.Contains(want.GetGroupIds(), id) {
			return nil, fmt.Errorf("%w: group %d is not restored completely: repeat the restore command, "+
				"or include the group in this recovery with -force", fault.ErrUnwise, id)
		}
	}
	recovery := &raftlogv1.RecoverGroups{Restoration: want}
	var steps []string
	for _, id := range want.GetGroupIds() {
		silent, err := o.beyondRepair(id)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", fault.ErrUnwise, err)
		}
		nodes, err := placement.ChooseNodes(o.picture, o.placement())
		if err != nil {
			return nil, fmt.Errorf("%w: %w", fault.ErrUnwise, err)
		}
		recovery.Successors, recovery.LostNodes = append(recovery.Successors, &raftlogv1.CreateGroup{NodeIds: nodes}), append(recovery.LostNodes, silent...)
		steps = append(steps, fmt.Sprintf("group %d is removed; its ranges go to a new group on nodes %s", id, strings.Join(nodes, ", ")))
	}
	recovery.LostNodes = slices.Compact(slices.Sorted(slices.Values(recovery.LostNodes)))
	for _, node := range recovery.LostNodes {
		steps = append(steps, fmt.Sprintf("node %s is LOST, and can never rejoin", node))
	}
	return o.change(ctx, steps, &raftlogv1.DirectoryChange{
		ExpectedMapVersion: cluster.GetMapVersion(), Change: &raftlogv1.DirectoryChange_RecoverGroups{RecoverGroups: recovery},
	})
}

// beyondRepair checks that a group has lost its majority, and returns the nodes of its voters that have stopped reporting. With -force it also accepts a group
// whose restore was abandoned.
func (o *operating) beyondRepair(id uint64) (silent []string, err error) {
	group := o.findGroup(id)
	if group == nil || id == clusterv1.DirectoryGroup {
		return nil, fmt.Errorf("there is no data group %d: see skerry groups", id)
	}
	working := 0
	for _, voter := range group.Voters() {
		view, heard := o.picture.Nodes[voter.GetNodeId()]
		if !heard || o.picture.Now.Sub(view.LastHeard) > o.placement().AliveWithin {
			silent = append(silent, voter.GetNodeId())
			continue
		}
		working++
		for _, replica := range view.Report.GetReplicas() {
			if replica.GetGroupId() == id && replica.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED {
				working--
			}
		}
	}
	switch {
	case 2*working <= len(group.Voters()):
		return silent, nil
	case o.request.GetForce() && o.halfRestored(id):
		return nil, nil
	}
	return nil, fmt.Errorf("group %d has a quorum, %d of %d voters: it needs no recovery; see skerry doctor", id, working, len(group.Voters()))
}

// halfRestored reports whether a group is still being restored. Such a group gets its ranges only in the last step.
func (o *operating) halfRestored(id uint64) bool {
	for _, view := range o.picture.Nodes {
		for _, replica := range view.Report.GetReplicas() {
			if replica.GetGroupId() == id && len(replica.GetRanges()) > 0 {
				return false
			}
		}
	}
	r := o.picture.Map.GetCluster().GetRestoration()
	return r.Loading() && slices.Contains(r.GetGroupIds(), id)
}

// staysForRestore reports whether a placement action must wait until a restore has finished. The process that runs the restore calls
// the initial replicas of the restored groups, so these replicas must not move. If the backup is being restored into a new cluster,
// the directory's replicas must not move either.
func staysForRestore(cluster *clusterv1.Cluster, a placement.Action) bool {
	r := cluster.GetRestoration()
	return r.Loading() && a.Kind != placement.TransferLeader && (r.GetClusterId() != cluster.GetClusterId() || slices.Contains(r.GetGroupIds(), a.Group))
}
