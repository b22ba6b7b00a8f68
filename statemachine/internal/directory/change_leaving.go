package directory

import (
	"slices"
	"strings"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

const (
	active       = clusterv1.GroupState_GROUP_STATE_ACTIVE
	leavingGroup = clusterv1.GroupState_GROUP_STATE_LEAVING
)

func groupStateName(group *clusterv1.Group) string {
	return strings.ToLower(strings.TrimPrefix(group.GetState().String(), "GROUP_STATE_"))
}

// leaveGroup marks a group as LEAVING, so that the controller moves its ranges to other groups. If p.Stays is set, leaveGroup
// instead cancels an earlier request to leave.
func (c *change) leaveGroup(p *raftlogv1.LeaveGroup) (step, error) {
	groups, err := c.w.Groups()
	if err != nil {
		return step{}, err
	}
	i := slices.IndexFunc(groups, func(g *clusterv1.Group) bool { return g.GetGroupId() == p.GetGroupId() })
	if i < 0 {
		return refuse("there is no group %d: run skerry groups to list the groups", p.GetGroupId())
	}
	group, want := groups[i], leavingGroup
	if p.GetStays() {
		want = active
	}
	switch others := slices.ContainsFunc(groups, func(g *clusterv1.Group) bool {
		return g != group && g.GetGroupId() != clusterv1.DirectoryGroup && g.GetState() == active && !g.Reserved()
	}); {
	case group.GetState() == want:
		return step{}, nil
	case group.GetGroupId() == clusterv1.DirectoryGroup:
		return refuse("group %d is the directory group, which cannot be removed", group.GetGroupId())
	case group.GetState() != active && group.GetState() != leavingGroup:
		return refuse("group %d is %s: wait until it is active", group.GetGroupId(), groupStateName(group))
	case p.GetStays() && (&clusterv1.RangeMap{Groups: groups}).ReservedFor(group.GetTenant()) != nil:
		return refuse("the tenant of group %d has another group by now: let this one leave", group.GetGroupId())
	case !p.GetStays() && !others && slices.ContainsFunc(groups, (*clusterv1.Group).Reserved):
		return refuse("all other groups are reserved for isolated tenants: first add one with skerry groups create")
	case !p.GetStays() && !others:
		return refuse("group %d is the only active data group: first add another with skerry groups create", group.GetGroupId())
	}
	return step{apply: func() error {
		group, err := c.group(p.GetGroupId())
		if err != nil {
			return err
		}
		group.State = want
		return c.w.PutGroup(group)
	}}, nil
}

// removeGroup deletes a LEAVING group once it has no ranges and no running operation. Nodes then drop its replicas.
func (c *change) removeGroup(id uint64) (step, error) {
	group, err := c.w.Group(id)
	switch {
	case err != nil:
		return step{}, err
	case group == nil && id > 0 && id < c.cluster.GetNextGroupId():
		return step{}, nil
	case group == nil:
		return refuse("there never was a group %d", id)
	case group.GetState() != leavingGroup:
		return refuse("group %d is %s: mark it as leaving first, so that its ranges move to other groups", id, groupStateName(group))
	}
	has, err := c.w.HasRanges(id)
	if err != nil {
		return step{}, err
	}
	if has {
		return refuse("group %d still has ranges", id)
	}
	known, err := c.w.Operations()
	if err != nil {
		return step{}, err
	}
	for _, op := range known {
		about := op.GetGroupId() == id || slices.ContainsFunc(op.GetAfter(), func(r *clusterv1.Range) bool { return r.GetGroupId() == id })
		if about && !op.Ended() {
			return refuse("operation %d has not ended, and still involves group %d", op.GetOperationId(), id)
		}
	}
	return step{apply: func() error { return c.w.DeleteGroup(id) }}, nil
}
