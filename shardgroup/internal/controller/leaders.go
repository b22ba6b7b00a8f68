package controller

import (
	"context"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
)

// leaderPoll is the interval at which a transfer checks whether its target has reported as the leader.
const leaderPoll = 10 * time.Millisecond

// leadership is the latest leader that a group is known to have had.
type leadership struct {
	node string
	term uint64
}

// noteLeaders records the groups that a node leads. A node that has lost one of them without a transfer is marked as deposed, because
// it may have crashed since its last report. The caller holds c.mu.
func (c *Controller) noteLeaders(report *nodev1.NodeReport, now planner.Time) {
	id := report.GetNode().GetNodeId()
	for _, r := range report.GetReplicas() {
		old := c.leaders[r.GetGroupId()]
		if r.GetReplicaId() == 0 || r.GetLeaderReplicaId() != r.GetReplicaId() || r.GetTerm() <= old.term {
			continue
		}
		c.leaders[r.GetGroupId()] = leadership{id, r.GetTerm()}
		t := c.transfers[r.GetGroupId()]
		asked := t.leader == old.node && time.Since(t.at) <= t.timeout
		if view, known := c.views[old.node]; known && old.node != id && !asked {
			view.Deposed = now
			c.views[old.node] = view
		}
	}
}

// takeTransfer carries out a transfer of the plan, and reports whether it was seen to succeed.
//
// The group takes no writes until the target responds or an election timeout has passed. So the target must first complete a
// linearizable read, which shows that it runs, reaches the leader, and has caught up.
func (c *Controller) takeTransfer(ctx context.Context, picture placement.Picture, a placement.Action) bool {
	if err := c.readsAt(ctx, a); err != nil {
		return c.taken(a, fmt.Errorf("node %s is not fit to lead: %w", a.Node, err))
	}
	if _, err := c.act(ctx, picture, a, 0); err != nil {
		return c.taken(a, err)
	}
	if a.Group == clusterv1.DirectoryGroup { // Success ends this controller, so it cannot see it.
		c.log.Info("the controller began a step: "+a.String(), stepEvent(a))
	}
	return c.taken(a, c.awaitLeader(ctx, a))
}

// readsAt has the replica of an action complete a linearizable read.
func (c *Controller) readsAt(ctx context.Context, a placement.Action) error {
	target, err := c.node(a.Node)
	if err == nil {
		_, err = target.GroupMembership(ctx, &nodev1.GroupMembershipRequest{GroupId: a.Group})
	}
	return err
}

// requestTransfer asks a group's leader to hand over. It records the transfer first, because the new leader may report before the
// call returns.
func (c *Controller) requestTransfer(ctx context.Context, leader string, client peers.Node, a placement.Action) error {
	c.mu.Lock()
	before := c.transfers[a.Group]
	c.transfers[a.Group] = before.next(leader, c.stretch(transferTimeout))
	c.mu.Unlock()
	_, err := client.TransferLeader(ctx, &nodev1.TransferLeaderRequest{GroupId: a.Group, ReplicaId: a.Replica})
	if err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.transfers[a.Group] = before
	}
	return err
}

// awaitLeader waits until the target of a transfer has reported that it leads.
func (c *Controller) awaitLeader(ctx context.Context, a placement.Action) error {
	for loops.Pause(ctx, leaderPoll) {
		c.mu.Lock()
		leader := c.leaders[a.Group].node
		c.mu.Unlock()
		if leader == a.Node {
			return nil
		}
	}
	return fmt.Errorf("node %s has not reported that it leads: %w", a.Node, ctx.Err())
}
