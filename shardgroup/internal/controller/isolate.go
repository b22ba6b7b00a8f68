package controller

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

const staysShared = "the tenant still shares the nodes, and the stream groups, which hold its newest data and serve each of its queries"

// isolate reserves a group for a tenant, and starts a rebalance that moves the tenant there. It does only what the map
// still lacks, so it can be repeated after any interruption.
func (o *operating) isolate(ctx context.Context, tenant string) (*nodev1.OperateResponse, error) {
	m := o.picture.Map
	if err := clusterv1.NeedsFormat("isolating a tenant", clusterv1.FeatureIsolation.Format(), m.GetCluster().FormatOrFirst()); err != nil {
		return nil, fmt.Errorf("%w: %w", fault.ErrUnwise, err)
	}
	own := m.ReservedFor(tenant).GetGroupId()
	response := &nodev1.OperateResponse{MapVersion: m.GetCluster().GetMapVersion()}
	if running := o.gathering(tenant, own); running != nil {
		running.Steps = append(running.Steps, staysShared)
		return running, nil
	}
	sources, isolated := m.GroupsOf(tenant)
	if isolated {
		response.Steps = []string{fmt.Sprintf("the tenant already has group %d to itself", own), staysShared}
		return response, nil
	}
	if err := cmp.Or(o.mayBegin(), o.mayLeave(tenant, sources)); err != nil {
		return nil, err
	}
	if own == 0 {
		var err error
		if own, err = o.reserveGroup(ctx, tenant, response); err != nil {
			return nil, err
		}
	}
	begun, err := o.gather(ctx, tenant, own, "isolated")
	if err != nil {
		return nil, fmt.Errorf("group %d is reserved, but the tenant does not move yet; repeat the command: %w", own, err)
	}
	begun.Steps = slices.Concat(response.Steps, begun.Steps, []string{staysShared, "to undo this: " + undoIsolation(tenant)})
	return begun, nil
}

// moveTenant starts a rebalance that moves a tenant to a shared group. Like isolate, it can be repeated.
func (o *operating) moveTenant(ctx context.Context, tenant string, target uint64) (*nodev1.OperateResponse, error) {
	if running := o.gathering(tenant, target); running != nil {
		return running, nil
	}
	sources, _ := o.picture.Map.GroupsOf(tenant)
	// A running rebalance may be about to move the tenant away, so even a tenant that is in place must wait for it.
	if err := cmp.Or(o.mayBegin(), o.mayLeave(tenant, sources)); err != nil {
		return nil, err
	}
	if slices.Equal(sources, []uint64{target}) {
		return &nodev1.OperateResponse{Steps: []string{fmt.Sprintf("the tenant is in group %d already", target)}}, nil
	}
	if err := o.mayReceive(target, sources...); err != nil {
		return nil, err
	}
	if g := o.ranges().Groups[target]; g.Closed != "" || o.findGroup(target).GetState() != clusterv1.GroupState_GROUP_STATE_ACTIVE {
		return nil, fmt.Errorf("%w: group %d takes no tenant now: %s", fault.ErrUnwise, target, cmp.Or(g.Closed, "it is being created or removed"))
	}
	return o.gather(ctx, tenant, target, "moved by an operator")
}

// gather starts a rebalance that moves all blocks of a tenant to one group.
func (o *operating) gather(ctx context.Context, tenant string, target uint64, why string) (*nodev1.OperateResponse, error) {
	var steps []string
	plan, span := &clusterv1.Rebalance{}, clusterv1.TenantRef(tenant)
	sources, _ := o.picture.Map.GroupsOf(tenant)
	for _, source := range slices.DeleteFunc(sources, func(id uint64) bool { return id == target }) {
		plan.Moves = append(plan.Moves, &clusterv1.PlannedMove{
			Keyspace: span.Keyspace, Lo: span.Lo, Hi: span.Hi, FromGroup: source, ToGroup: target, Why: fmt.Sprintf("tenant %.64q is %s", tenant, why),
		})
		steps = append(steps, fmt.Sprintf("the tenant's blocks move from group %d to group %d, while writes and queries go on", source, target))
	}
	begun, err := o.beginRebalance(ctx, plan)
	if err == nil {
		begun.Steps = append(steps, begun.Steps...)
	}
	return begun, err
}

// gathering returns the response for a tenant that is on its way to a group, and otherwise nil.
func (o *operating) gathering(tenant string, target uint64) *nodev1.OperateResponse {
	last := o.picture.Rebalance
	if !last.MovesTenant(tenant, target) {
		return nil
	}
	return &nodev1.OperateResponse{
		MapVersion: o.picture.Map.GetCluster().GetMapVersion(), RebalanceId: last.GetId(), Changed: true,
		Steps: []string{fmt.Sprintf("rebalance %d is already moving the tenant to group %d", last.GetId(), target)},
	}
}

func undoIsolation(tenant string) string { return shell.Command("tenants isolate -undo", tenant) }

// mayLeave returns an error if a tenant cannot leave the given groups now.
func (o *operating) mayLeave(tenant string, sources []uint64) error {
	if tenant == "" {
		return fmt.Errorf("%w: name the tenant", fault.ErrBadRequest)
	}
	if o.picture.Map.GetCluster().GetRestoration().Open() {
		return fmt.Errorf("%w: no range moves during a restore: complete it first; see skerry doctor", fault.ErrUnwise)
	}
	for _, r := range o.picture.Map.GetRanges() {
		if r.GetOperationId() != 0 && r.Overlaps(clusterv1.TenantRef(tenant)) {
			return fmt.Errorf("%w: operation %d is changing the tenant's range: wait until it has ended", fault.ErrUnwise, r.GetOperationId())
		}
	}
	for _, id := range sources {
		if o.findGroup(id).GetState() == clusterv1.GroupState_GROUP_STATE_LEAVING {
			return fmt.Errorf("%w: the tenant's group %d is being removed: wait until that has ended", fault.ErrUnwise, id)
		}
	}
	return nil
}

// reserveGroup creates a tenant's group, adds that step to the response, and returns the group's id.
func (o *operating) reserveGroup(ctx context.Context, tenant string, response *nodev1.OperateResponse) (uint64, error) {
	nodes := o.ranges().NewGroup.Nodes
	if len(nodes) == 0 {
		return 0, fmt.Errorf("%w: a new group would have fewer voters than the others: bring nodes back; see skerry nodes", fault.ErrUnwise)
	}
	cluster := o.picture.Map.GetCluster()
	step := fmt.Sprintf("group %d is created for the tenant, with replicas on nodes %s", cluster.GetNextGroupId(), strings.Join(nodes, ", "))
	response.Steps = append(response.Steps, step)
	_, err := o.change(ctx, nil, &raftlogv1.DirectoryChange{
		ExpectedMapVersion: cluster.GetMapVersion(),
		Change:             &raftlogv1.DirectoryChange_CreateGroup{CreateGroup: &raftlogv1.CreateGroup{NodeIds: nodes, Tenant: tenant}},
	})
	if err != nil || o.request.GetDryRun() {
		return cluster.GetNextGroupId(), err
	}
	now, _, err := o.Controller.picture()
	if own := now.Map.ReservedFor(tenant); own != nil {
		return own.GetGroupId(), nil
	}
	return 0, cmp.Or(err, fmt.Errorf("%w: the tenant's new group is being removed", fault.ErrUnwise))
}
