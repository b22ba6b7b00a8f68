package statemachine

import (
	"errors"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/directory"
	"github.com/skerrydb/skerry/statemachine/internal/ranges"
	"github.com/skerrydb/skerry/statemachine/internal/results"
)

// initGroup gives a new group its identity and its ranges. Repeating the command with the same identity changes nothing. A later
// command with a different identity is always refused.
func initGroup(u *update, _ *raftlogv1.Command, init *raftlogv1.InitGroup) (*raftlogv1.Result, error) {
	if init.GetGroupId() == 0 || init.GetClusterId() == "" {
		return results.Invalid(errors.New("a group needs a group id and a cluster id")), nil
	}
	if u.header.groupID != 0 {
		clusterID := clusterOf(u.tx)
		if u.header.groupID == init.GetGroupId() && clusterID == init.GetClusterId() {
			return results.Already(), nil
		}
		return results.Conflict("this is group %d of cluster %s, not group %d of cluster %s",
			u.header.groupID, clusterID, init.GetGroupId(), init.GetClusterId()), nil
	}
	if err := u.header.identify(u.tx, init.GetClusterId(), init.GetGroupId()); err != nil {
		return nil, err
	}
	for _, row := range init.GetRanges() {
		if err := ranges.Put(u.tx, row); err != nil {
			return nil, err
		}
	}
	var err error
	u.ranges, err = ranges.Load(u.tx)
	return results.OK(), err
}

// claimLeadership increments the leader epoch. A claim needs a higher Raft term than the last claim, so a deposed leader cannot
// take the group back with a late claim.
func claimLeadership(u *update, _ *raftlogv1.Command, claim *raftlogv1.ClaimLeadership) (*raftlogv1.Result, error) {
	var result *raftlogv1.Result
	switch {
	case claim.GetTerm() > u.header.leaderTerm:
		u.header.leaderEpoch++
		u.header.leaderTerm = claim.GetTerm()
		u.header.leader = claim.GetNodeId()
		result = results.OK()
	case claim.GetTerm() == u.header.leaderTerm && claim.GetNodeId() == u.header.leader && claim.GetTerm() > 0:
		result = results.Already()
	default:
		result = results.Conflict("leader epoch %d was already claimed by node %s in term %d", u.header.leaderEpoch, u.header.leader, u.header.leaderTerm)
	}
	result.LeaderEpoch = u.header.leaderEpoch
	return result, nil
}

// bootstrapDirectory stores the first cluster map (nodes, groups and ranges) of a new cluster. The map cannot be bootstrapped twice.
func bootstrapDirectory(u *update, _ *raftlogv1.Command, bootstrap *raftlogv1.BootstrapDirectory) (*raftlogv1.Result, error) {
	// Do not require the groups to list their founders (initial replicas), because logs of the first releases do not list them.
	if err := clusterv1.CheckRangeIDs(bootstrap.GetMap()); err != nil {
		return results.Invalid(err), nil
	}
	clusterID := bootstrap.GetMap().GetCluster().GetClusterId()
	existing, err := directory.Cluster(u.tx)
	switch {
	case err != nil:
		return nil, err
	case existing == nil:
	case existing.GetClusterId() == clusterID:
		return results.Already(), nil
	default:
		return results.Conflict("the directory group already belongs to cluster %s", existing.GetClusterId()), nil
	}
	if err := u.enter(bootstrap.GetMap().GetCluster().FormatOrFirst()); err != nil {
		return nil, err
	}
	if err := directory.Bootstrap(u.tx, bootstrap.GetMap()); err != nil {
		return nil, err
	}
	return results.OK(), u.header.identify(u.tx, clusterID, clusterv1.DirectoryGroup)
}

// replaceRanges splits or merges ranges of the group. No data moves, because rows are keyed by their position in the hash space and
// not by range. From this entry on, requests that name the old ranges are refused. A repeat returns ALREADY, or CONFLICT with the
// current ranges if they have changed again.
func replaceRanges(u *update, _ *raftlogv1.Command, replace *raftlogv1.ReplaceRanges) (*raftlogv1.Result, error) {
	r, err := ranges.NewReplacement(replace.GetBefore(), replace.GetAfter())
	if err != nil {
		return results.Invalid(err), nil
	}
	if u.header.groupID == 0 {
		// The group has no ranges yet. Return NOT_READY instead of a conflict, so that the caller retries.
		return u.owns(r.Span()), nil
	}
	own := r.Group() == u.header.groupID
	if own && r.Done(u.ranges) {
		return results.Already(), nil
	}
	if !own || !r.Fits(u.ranges) {
		result := results.Conflict("the ranges of group %d do not match those that operation %d expects to replace", u.header.groupID, replace.GetOperationId())
		result.Route = &clusterv1.RouteError{
			Reason: clusterv1.RouteError_REASON_NOT_OWNER, GroupId: u.header.groupID, Current: u.ranges.Overlapping(r.Span()),
		}
		return result, nil
	}
	for _, row := range r.Before() {
		if err := ranges.Delete(u.tx, row.GetRangeId()); err != nil {
			return nil, err
		}
	}
	for _, row := range r.After() {
		if err := ranges.Put(u.tx, row); err != nil {
			return nil, err
		}
	}
	u.ranges, err = ranges.Load(u.tx)
	return results.OK(), err
}

// changeDirectory applies one change to the directory's records.
func changeDirectory(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	result, format, err := directory.Change(u.tx, command, u.header.logTime)
	if err != nil {
		return nil, err
	}
	// The directory refuses changes that need a newer data format than the active one. So recording the active format in the header
	// covers every row that the change has written.
	return result, u.enter(format)
}

// CheckFormat returns an error that names a node which does not support the data format, or nil if all nodes support it.
func CheckFormat(nodes []*clusterv1.Node, format uint32) error {
	return directory.CheckFormat(nodes, format)
}

// SharedAddress returns an address that both nodes have, or "" if there is none.
func SharedAddress(a, b *clusterv1.Node) string { return directory.SharedAddress(a, b) }
