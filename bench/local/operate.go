package local

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	statePoll     = 20 * time.Millisecond
	stateAttempt  = 2 * time.Second
	stateBytesMax = 100 << 20
)

// state returns the cluster state from the first running node that responds.
func (c *Cluster) state(ctx context.Context) (*nodev1.ClusterStateResponse, error) {
	last := errors.New("no node is running")
	for _, n := range c.running() {
		state, err := n.state(ctx)
		if err == nil {
			return state, nil
		}
		last = fmt.Errorf("%s: %w", n.name, err)
	}
	return nil, last
}

func (n *node) state(ctx context.Context) (*nodev1.ClusterStateResponse, error) {
	conn, err := grpc.NewClient("passthrough:///"+n.api, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(stateBytesMax)))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, stateAttempt)
	defer cancel()
	answer, err := adminv1.NewAdminServiceClient(conn).ClusterState(ctx, &adminv1.ClusterStateRequest{})
	return answer.GetState(), err
}

// await polls the cluster state until a condition holds.
func (c *Cluster) await(ctx context.Context, what string, is func(*nodev1.ClusterStateResponse) bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, startLimit, fmt.Errorf("timed out after %s waiting until %s", startLimit, what))
	defer cancel()
	for {
		state, err := c.state(ctx)
		if err == nil && is(state) {
			return nil
		}
		if !retry.Pause(ctx, statePoll) {
			return errors.Join(context.Cause(ctx), err)
		}
	}
}

// Leader returns the index of the node that leads the most stream groups (the groups that receive segments). It waits until each of
// these groups has a live leader.
func (c *Cluster) Leader(ctx context.Context) (at int, err error) {
	err = c.await(ctx, "each group has a leader", func(state *nodev1.ClusterStateResponse) bool {
		address := streamLeader(state)
		at = slices.IndexFunc(c.nodes, func(n *node) bool { return n.api == address })
		return at >= 0
	})
	return max(0, at), err
}

// streamGroupIDs returns the groups that own stream ranges, in order.
func streamGroupIDs(state *nodev1.ClusterStateResponse) (groups []uint64) {
	for _, r := range state.GetMap().GetRanges() {
		if r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM {
			groups = append(groups, r.GetGroupId())
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// streamLeader returns the API address of the node that leads the most stream groups, or "" if one has no leader.
func streamLeader(state *nodev1.ClusterStateResponse) (address string) {
	// The reports differ in age, so a former leader may still claim a group. Only the newest term counts.
	type groupTerm struct{ group, term uint64 }
	leaders := map[groupTerm]string{}
	newest := map[uint64]uint64{}
	for _, live := range state.GetNodes() {
		for _, replica := range live.GetReport().GetReplicas() {
			group := replica.GetGroupId()
			newest[group] = max(newest[group], replica.GetTerm())
			if live.GetAlive() && replica.GetLeaderReplicaId() == replica.GetReplicaId() {
				leaders[groupTerm{group, replica.GetTerm()}] = live.GetReport().GetNode().GetApiAddress()
			}
		}
	}
	led := map[string]int{}
	for _, group := range streamGroupIDs(state) {
		leader := leaders[groupTerm{group, newest[group]}]
		if leader == "" {
			return ""
		}
		led[leader]++
		if led[leader] > led[address] {
			address = leader
		}
	}
	return address
}

// NodeID returns the id of the node with the given index. It waits until that node is a member.
func (c *Cluster) NodeID(ctx context.Context, at int) (id string, err error) {
	err = c.await(ctx, c.nodes[at].name+" is a member", func(state *nodev1.ClusterStateResponse) bool {
		for _, record := range state.GetMap().GetNodes() {
			if record.GetApiAddress() == c.nodes[at].api && record.GetState() != clusterv1.NodeState_NODE_STATE_REMOVED {
				id = record.GetNodeId()
			}
		}
		return id != ""
	})
	return id, err
}

// Replace kills the last node, deletes its data, and replaces it with a new node. It returns when the new node has caught up: all its
// replicas are voters, and the old node has been removed.
func (c *Cluster) Replace(ctx context.Context) error {
	if c.options.Nodes == 1 {
		return errors.New("cannot replace a node in a cluster that has only one node")
	}
	old := c.nodes[len(c.nodes)-1]
	id, err := c.NodeID(ctx, len(c.nodes)-1)
	if err != nil {
		return err
	}
	if err := errors.Join(old.kill(), old.remove()); err != nil {
		return err
	}
	// The new node must be a member first, so that the replicas have a node to move to. It is ready only afterwards.
	fresh, err := c.startNewNode()
	if err != nil {
		return err
	}
	err = c.await(ctx, fresh.name+" reports", func(state *nodev1.ClusterStateResponse) bool {
		return slices.ContainsFunc(state.GetNodes(), func(live *nodev1.NodeLiveness) bool {
			return live.GetReport().GetNode().GetApiAddress() == fresh.api
		})
	})
	if err != nil {
		return err
	}
	if err := c.command(ctx, "replace", id, "-force", "-addr", c.nodes[0].public); err != nil {
		return err
	}
	c.nodes = slices.DeleteFunc(c.nodes, func(n *node) bool { return n == old })
	return c.await(ctx, old.name+" is removed", func(state *nodev1.ClusterStateResponse) bool {
		for _, record := range state.GetMap().GetNodes() {
			if record.GetNodeId() == id {
				return record.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED
			}
		}
		return true
	})
}
