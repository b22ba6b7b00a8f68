package clusterv1

import (
	"cmp"
	"fmt"
	"math"
	"net"
	"slices"
	"time"
)

// MaxReplicas limits the replicas of a group, including learners and leaving replicas.
const MaxReplicas = 9

// StateOrUp returns the node's desired state. Records from early releases have no state, which means UP.
func (n *Node) StateOrUp() NodeState {
	return cmp.Or(n.GetState(), NodeState_NODE_STATE_UP)
}

// Gone reports whether the node has left the cluster for good: it is LOST or REMOVED.
func (n *Node) Gone() bool {
	return n.GetState() == NodeState_NODE_STATE_LOST || n.GetState() == NodeState_NODE_STATE_REMOVED
}

// NodeNames returns a distinct name for each node, by id: its host, or its address if nodes share the host. The start of the
// id is added for a node that is gone or shares its address.
func (m *RangeMap) NodeNames() map[string]string {
	users := map[string]int{}
	for _, n := range m.GetNodes() {
		if host, _, _ := net.SplitHostPort(n.ApiAddress); !n.Gone() {
			users[host]++
			users[n.ApiAddress]++
		}
	}
	names := map[string]string{}
	for _, n := range m.GetNodes() {
		switch host, _, _ := net.SplitHostPort(n.ApiAddress); {
		case host == "":
			names[n.NodeId] = fmt.Sprintf("%.8s", n.NodeId)
		case n.Gone() || users[n.ApiAddress] > 1:
			names[n.NodeId] = fmt.Sprintf("%s (%.8s)", n.ApiAddress, n.NodeId)
		case users[host] > 1:
			names[n.NodeId] = n.ApiAddress
		default:
			names[n.NodeId] = host
		}
	}
	return names
}

// Newer takes two records of the same node. It returns the record from the node's more recent start, because that record has the
// current addresses. On a tie it returns the first record. Either record may be nil.
func Newer(a, b *Node) *Node {
	if a == nil || b != nil && b.GetBoots() > a.GetBoots() {
		return b
	}
	return a
}

// Voters returns the replicas that vote, in order of their ids.
func (g *Group) Voters() []*Replica {
	var voters []*Replica
	for _, replica := range g.GetReplicas() {
		if replica.GetRole() == ReplicaRole_REPLICA_ROLE_VOTER {
			voters = append(voters, replica)
		}
	}
	return voters
}

// ReplicaOn returns the group's replica on a node, nil if it has none there.
func (g *Group) ReplicaOn(nodeID string) *Replica {
	return g.find(func(r *Replica) bool { return r.GetNodeId() == nodeID })
}

// Replica returns a replica by its id, nil if the group does not have it.
func (g *Group) Replica(id uint64) *Replica {
	return g.find(func(r *Replica) bool { return r.GetReplicaId() == id })
}

func (g *Group) find(is func(*Replica) bool) *Replica {
	if i := slices.IndexFunc(g.GetReplicas(), is); i >= 0 {
		return g.GetReplicas()[i]
	}
	return nil
}

// Ended reports whether the operation is DONE or FAILED.
func (o *Operation) Ended() bool {
	return o.GetState() == Operation_STATE_DONE || o.GetState() == Operation_STATE_FAILED
}

const (
	defaultReplicationFactor = 3
	defaultDirectoryReplicas = 5
	defaultRepairAfter       = 5 * time.Minute
)

// ReplicationFactorOrDefault returns how many voters a data group should have.
func (s *Settings) ReplicationFactorOrDefault() int {
	return int(cmp.Or(s.GetReplicationFactor(), defaultReplicationFactor))
}

// DirectoryReplicasOrDefault returns how many voters the directory should have.
func (s *Settings) DirectoryReplicasOrDefault() int {
	return int(cmp.Or(s.GetDirectoryReplicas(), defaultDirectoryReplicas))
}

// RepairAfterOrDefault returns how long a node may miss heartbeats before its replicas are recreated on other nodes. For the setting
// "never" it returns the maximum duration.
func (s *Settings) RepairAfterOrDefault() time.Duration {
	switch after := s.GetRepairAfter(); {
	case after < 0:
		return math.MaxInt64
	case after > 0:
		return time.Duration(after)
	}
	return defaultRepairAfter
}

// Replaced returns the nodes whose address the given node took over when it started with an empty data directory. It omits nodes that
// have since come back or been removed.
func (m *RangeMap) Replaced(by *Node) (away []*ReplacedNode) {
	for _, replaced := range by.GetReplaces() {
		for _, node := range m.GetNodes() {
			same := node.GetNodeId() == replaced.GetNodeId() && node.GetBoots() == replaced.GetBoots()
			if same && (node.GetRaftAddress() == "" || node.Gone()) && node.GetState() != NodeState_NODE_STATE_REMOVED {
				away = append(away, replaced)
			}
		}
	}
	return away
}
