// Package clusterstate fetches the state of a cluster from a router, and looks up nodes, groups, ranges and operations in it.
package clusterstate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/findings"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// State is the cluster's state as the directory's leader reports it. If there is no leader, it is the router's partial view. The
// method Whole tells the two apart.
type State struct {
	*nodev1.ClusterStateResponse
}

// Whole reports whether the state comes from the directory's leader. If not, the map may be stale, operations are missing, and a
// node counts as alive if the router can reach it.
func (s State) Whole() bool { return s.GetLeaderNodeId() != "" }

// Ask fetches the cluster's state from a router.
func Ask(ctx context.Context, c *client.Client, conn grpc.ClientConnInterface) (State, error) {
	answer, err := client.Call(ctx, c, adminv1.NewAdminServiceClient(conn).ClusterState, &adminv1.ClusterStateRequest{})
	return State{answer.GetState()}, err
}

// withID returns the record that has an id, or nil if there is none.
func withID[Record any, ID comparable](records []*Record, idOf func(*Record) ID, id ID) *Record {
	for _, record := range records {
		if idOf(record) == id {
			return record
		}
	}
	return nil
}

// Node returns the record of a node; nil if there is none.
func (s State) Node(id string) *clusterv1.Node {
	return withID(s.GetMap().GetNodes(), (*clusterv1.Node).GetNodeId, id)
}

// Present lists the nodes that are not removed.
func (s State) Present() []*clusterv1.Node {
	return slices.DeleteFunc(slices.Clone(s.GetMap().GetNodes()), func(node *clusterv1.Node) bool {
		return node.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED
	})
}

// Group returns the record of a group, or nil if there is none.
func (s State) Group(id uint64) *clusterv1.Group {
	return withID(s.GetMap().GetGroups(), (*clusterv1.Group).GetGroupId, id)
}

// Range returns the record of a range, or nil if there is none.
func (s State) Range(id uint64) *clusterv1.Range {
	return withID(s.GetMap().GetRanges(), (*clusterv1.Range).GetRangeId, id)
}

// Operation returns a running or recently ended operation, or nil if the id is unknown.
func (s State) Operation(id uint64) *clusterv1.Operation {
	return withID(s.GetOperations(), (*clusterv1.Operation).GetOperationId, id)
}

// LastOf returns the most recent operation on the given range, or nil if none is known.
func (s State) LastOf(id uint64) *clusterv1.Operation {
	var last *clusterv1.Operation
	for _, o := range s.GetOperations() {
		if o.GetOperationId() > last.GetOperationId() && slices.ContainsFunc(o.GetBefore(), func(r *clusterv1.Range) bool { return r.GetRangeId() == id }) {
			last = o
		}
	}
	return last
}

// OperationsOf returns the operations of a rebalance that have not ended.
func (s State) OperationsOf(rebalance uint32) (open []*clusterv1.Operation) {
	for _, o := range s.GetOperations() {
		if rebalance != 0 && o.Rebalance() == rebalance && !o.Ended() {
			open = append(open, o)
		}
	}
	return open
}

// Live returns the liveness record of a node, or nil if there is none.
func (s State) Live(id string) *nodev1.NodeLiveness {
	return withID(s.GetNodes(), (*nodev1.NodeLiveness).GetNodeId, id)
}

// Report returns a node's last report about its replica of a group. It returns nil if the node is not alive.
func (s State) Report(node string, group uint64) *nodev1.GroupReplica {
	live := s.Live(node)
	if !live.GetAlive() {
		return nil
	}
	return withID(live.GetReport().GetReplicas(), (*nodev1.GroupReplica).GetGroupId, group)
}

// Replicas counts the replicas on a node, including those that are leaving.
func (s State) Replicas(node string) (n int) {
	for _, group := range s.GetMap().GetGroups() {
		for _, replica := range group.GetReplicas() {
			if replica.GetNodeId() == node {
				n++
			}
		}
	}
	return n
}

// Leader identifies the last known leader of a group.
type Leader struct {
	// Node is empty if the leader is unknown.
	Node    string
	Replica uint64
	Term    uint64
}

// Leader returns a group's leader according to the replica that reports the highest term.
func (s State) Leader(group uint64) Leader {
	var found Leader
	for _, live := range s.GetNodes() {
		for _, report := range live.GetReport().GetReplicas() {
			id := report.GetLeaderReplicaId()
			if report.GetGroupId() != group || id == 0 || found.Node != "" && report.GetTerm() <= found.Term {
				continue
			}
			node := s.Group(group).Replica(id).GetNodeId()
			if node == "" && id == report.GetReplicaId() {
				node = live.GetNodeId()
			}
			if node != "" {
				found = Leader{node, id, report.GetTerm()}
			}
		}
	}
	return found
}

// Led lists the groups that a node leads, in order of their ids.
func (s State) Led(node string) []uint64 {
	var groups []uint64
	for _, group := range s.GetMap().GetGroups() {
		if s.Leader(group.GetGroupId()).Node == node {
			groups = append(groups, group.GetGroupId())
		}
	}
	return groups
}

// ErrNoNode is wrapped by the error of Find if no node matches.
var ErrNoNode = errors.New("no node matches")

// Find resolves a NODE argument. Removed nodes match only if no other node does, because their addresses may have been reused.
func (s State) Find(name string) (*clusterv1.Node, error) {
	var present, removed []*clusterv1.Node
	for _, node := range s.GetMap().GetNodes() {
		switch {
		case node.GetNodeId() == name:
			return node, nil
		case !strings.HasPrefix(node.GetNodeId(), name) && !isAt(node, name):
		case node.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED:
			removed = append(removed, node)
		default:
			present = append(present, node)
		}
	}
	if len(present) == 0 {
		present = removed
		// If several removed nodes had the address, choose the one that was removed last.
		if len(removed) > 1 && !slices.ContainsFunc(removed, func(node *clusterv1.Node) bool { return !isAt(node, name) }) {
			return slices.MaxFunc(removed, func(a, b *clusterv1.Node) int { return cmp.Compare(a.GetStateSince(), b.GetStateSince()) }), nil
		}
	}
	switch len(present) {
	case 0:
		return nil, fmt.Errorf("%w %q: see: skerry nodes", ErrNoNode, name)
	case 1:
		return present[0], nil
	}
	var all []string
	for _, node := range present {
		all = append(all, fmt.Sprintf("%s at %s", node.GetNodeId(), node.GetApiAddress()))
	}
	return nil, fmt.Errorf("%q is ambiguous, it matches %s: %s", name, output.Plural(uint64(len(all)), "node"), strings.Join(all, ", "))
}

func isAt(node *clusterv1.Node, name string) bool {
	return slices.ContainsFunc([]string{node.GetApiAddress(), node.GetRaftAddress()}, func(address string) bool {
		host, _, err := net.SplitHostPort(address)
		return address == name || err == nil && host == name
	})
}

// Shortener returns a function that abbreviates node ids.
func (s State) Shortener() func(string) string { return findings.Shortener(s.GetMap()) }
