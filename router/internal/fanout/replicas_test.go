package fanout

import (
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Learners and leaving replicas get no calls, because they may be far behind or gone.
func TestOnlyVotersAreAsked(t *testing.T) {
	group := &clusterv1.Group{GroupId: 2, Replicas: []*clusterv1.Replica{
		{ReplicaId: 1, NodeId: "voter", Role: clusterv1.ReplicaRole_REPLICA_ROLE_VOTER},
		{ReplicaId: 2, NodeId: "learner", Role: clusterv1.ReplicaRole_REPLICA_ROLE_LEARNER},
		{ReplicaId: 3, NodeId: "leaving", Role: clusterv1.ReplicaRole_REPLICA_ROLE_LEAVING},
	}}
	r := newReplicas(nil, nil, nil, "", nil)
	for _, tried := range [][]string{nil, {"voter"}} {
		for range 100 {
			if node, ok := r.pick(group, tried); node != "voter" || !ok {
				t.Fatalf("picked %q after %v", node, tried)
			}
		}
	}
}

// Writes do not go to the last known leader once the map no longer lists a replica of the group on that node.
func TestLeaderThatLeftIsNotAsked(t *testing.T) {
	group := &clusterv1.Group{GroupId: 2}
	for _, node := range []string{"a", "b", "c"} {
		group.Replicas = append(group.Replicas, &clusterv1.Replica{NodeId: node, Role: clusterv1.ReplicaRole_REPLICA_ROLE_VOTER})
	}
	r := newReplicas(nil, nil, nil, "", nil)
	// Mark the lookups as in flight, so that the router starts none.
	r.host("a").asked, r.host("b").asked, r.host("c").asked = true, true, true
	for leader, stays := range map[string]bool{"b": true, "gone": false} {
		r.leads(2, leader)
		if node, ok := r.choose(nil, group, AddBlockCall, attempt{}); !ok || (node == leader) != stays {
			t.Errorf("the leader was %s, and a write goes to %q", leader, node)
		}
	}
}

// The router detects that a replica has stopped applying entries, even if its status calls to the different nodes are far apart in time.
func TestFrozenReplicasAreBehind(t *testing.T) {
	for later := time.Duration(0); later < progressAge; later += progressAge / 10 {
		r := newReplicas(nil, nil, nil, "zone", nil)
		for round := range int64(4) {
			at := time.Unix(round+1, 0)
			r.applied("frozen", &nodev1.GroupReplica{LeaderReplicaId: 1}, at, at)
			r.applied("other", &nodev1.GroupReplica{LeaderReplicaId: 1, AppliedIndex: uint64(round + 1)}, at.Add(later), at.Add(later))
		}
		if !r.behind[replicaKey{node: "frozen"}] || r.behind[replicaKey{node: "other"}] {
			t.Errorf("asked %s apart: %v", later, r.behind)
		}
	}
}
