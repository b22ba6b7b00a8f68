package simcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// This file has an operator who does not repeat a failed deletion (invariant begun-deletions-finish).

// interruptDeletion plays a router that crashes after some of a deletion's calls. It reports whether the cluster has then
// finished the deletion. Otherwise the operator has a reason to act: the deletion may not have begun, doctor has asked
// for it, or a restore or a switch of metastores has intervened.
func (o *operation) interruptDeletion(ctx context.Context, x *deletion) (finished bool, err error) {
	c, m := o.live.Load(), o.model
	calls, _ := c.deletionCalls(ctx, x) // Without a map there are no calls.
	if len(calls) == 0 {
		return false, nil
	}
	calls = calls[:1+o.random.IntN(len(calls))]
	if last := calls[len(calls)-1].Ranges[0]; x.service == "" { // A group's first command records a tenant's cutoff at a single point.
		last.Lo = last.Hi - 1
	}
	for _, call := range calls {
		if err := c.beginDeletion(ctx, x, call); err != nil {
			return false, nil
		}
	}
	o.say("leaves the deletion of %s %s after %d calls", x.name, x.service, len(calls))
	err = await(ctx, operationTimeout, func() error {
		disturbed := false
		m.locked(func() { disturbed = m.restores.since(x.started) || m.switches.since(x.started) })
		if disturbed {
			return nil
		}
		unfinished := o.checkFinished(ctx, c, x)
		if unfinished == nil {
			m.locked(func() { finished = !m.restores.since(x.started) && !m.switches.since(x.started) })
			return nil
		}
		found, _ := c.warnings(ctx) // Without a response the operator keeps waiting.
		if slices.ContainsFunc(found, func(f *nodev1.Finding) bool {
			return f.Code == "deletion-not-applied" && strings.Contains(f.Subject, x.name)
		}) {
			return nil
		}
		return unfinished
	})
	return finished, err
}

// beginDeletion makes one of a router's calls. The router does not live to have the record written.
func (c *cluster) beginDeletion(ctx context.Context, x *deletion, call *nodev1.DeleteTenantRequest) error {
	if x.service == "" {
		call.Tenant, call.Recorded = x.name, true
		_, err := c.callGroup(ctx, call)
		return err
	}
	leader, err := c.leaderOf(call.GetGroupId())
	if err == nil {
		_, err = ask(ctx, router.Direct(leader.Service()).DeleteService, &nodev1.DeleteServiceRequest{
			GroupId: call.GetGroupId(), Ranges: call.GetRanges(), Recorded: true,
			Deletion: x.until(call.GetUntil()),
		})
	}
	return err
}

// checkFinished returns nil if each group has applied a deletion, and the bucket has its record. The model then checks
// that queries find none of its data.
func (o *operation) checkFinished(ctx context.Context, c *cluster, x *deletion) error {
	calls, err := c.deletionCalls(ctx, x)
	if err != nil {
		return err
	}
	for _, call := range calls {
		leader, err := c.leaderOf(call.GetGroupId())
		if err != nil {
			return err
		}
		left, err := ask(ctx, router.Direct(leader.Service()).InspectDeletion, &nodev1.BegunDeletion{
			GroupId: call.GetGroupId(), Range: call.GetRanges()[0],
			Deletion: x.until(call.GetUntil()),
		})
		if err != nil {
			return err
		}
		if !left.GetKnown() || left.GetBlocks() > 0 {
			return fmt.Errorf("group %d has not finished the deletion: %v", call.GroupId, left)
		}
	}
	records, err := backup.ReadRecords(ctx, o.objects)
	if err == nil && !x.recordedIn(records) {
		return errors.New("the deletion has no record")
	}
	return err
}

// deletionCalls returns a request without a tenant for each range that a deletion must reach, in a router's order.
func (c *cluster) deletionCalls(ctx context.Context, x *deletion) (calls []*nodev1.DeleteTenantRequest, err error) {
	state, err := c.state(ctx)
	if err != nil {
		return nil, err
	}
	m, err := clusterv1.NewMap(state.GetMap())
	if err != nil {
		return nil, err
	}
	for _, span := range []*clusterv1.RangeRef{{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM}, clusterv1.TenantRef(x.name)} {
		for _, piece := range m.Cover(span.Keyspace, span.Lo, span.Hi) {
			calls = append(calls, &nodev1.DeleteTenantRequest{
				GroupId: piece.GroupID, Ranges: []*clusterv1.RangeRef{piece.Ref}, Until: uint64(x.started.UnixMilli()),
			})
		}
	}
	return calls, nil
}

// callGroup sends a request to the leader of its group.
func (c *cluster) callGroup(ctx context.Context, request *nodev1.DeleteTenantRequest) (*nodev1.DeleteTenantResponse, error) {
	leader, err := c.leaderOf(request.GetGroupId())
	if err != nil {
		return nil, err
	}
	return ask(ctx, router.Direct(leader.Service()).DeleteTenant, request)
}

func (c *cluster) leaderOf(group uint64) (*shardgroup.Node, error) {
	for _, m := range c.members() {
		if node := m.node.Load(); node != nil && node.LeaderEpoch(group) > 0 {
			return node, nil
		}
	}
	return nil, fmt.Errorf("group %d has no leader", group)
}
