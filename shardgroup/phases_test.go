package shardgroup_test

import (
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
)

// A new leader of the directory neither declares nodes dead nor refuses requests just because it has not received their
// heartbeats yet.
func TestNewLeaderKnowsWhoLives(t *testing.T) {
	f := newCrew(t)
	f.change = func(o *shardgroup.Options) { o.HeartbeatInterval = time.Second }
	f.found("a", "b", "c")
	for range 3 {
		var before *nodev1.ClusterStateResponse
		await(t, "a leader of the directory", func() bool { before = f.state(); return before != nil })
		if _, err := f.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_TransferLeader{
			TransferLeader: &nodev1.TransferLeaderAction{GroupId: clusterv1.DirectoryGroup}}}); err != nil {
			t.Fatal(err)
		}
		var state *nodev1.ClusterStateResponse
		await(t, "another leader of the directory", func() bool {
			state = f.state()
			return state != nil && state.GetLeaderNodeId() != before.GetLeaderNodeId()
		})
		for _, node := range state.GetNodes() {
			if !node.GetAlive() && !node.GetUnheard() {
				t.Errorf("node %s counts as dead", node.GetNodeId())
			}
		}
		if _, err := f.operate(&nodev1.OperateRequest{DryRun: true, Action: &nodev1.OperateRequest_SetNodeState{
			SetNodeState: &raftlogv1.SetNodeState{NodeId: state.GetLeaderNodeId(), State: clusterv1.NodeState_NODE_STATE_DRAINING}}}); err != nil {
			t.Error(err)
		}
	}
}

// An operator's request during elections is not refused just because the groups have not reported their members yet.
func TestChangesAwaitMembers(t *testing.T) {
	f := newCrew(t)
	f.change = func(o *shardgroup.Options) { o.HeartbeatInterval = time.Second }
	f.found("a", "b", "c")
	id := f.node("c").ID()
	for _, name := range []string{"a", "b", "c"} {
		f.stop(name)
	}
	for _, name := range []string{"a", "b", "c"} {
		if _, err := f.open(name, nil); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := f.operate(&nodev1.OperateRequest{DryRun: true, Action: &nodev1.OperateRequest_SetNodeState{
		SetNodeState: &raftlogv1.SetNodeState{NodeId: id, State: clusterv1.NodeState_NODE_STATE_DRAINING}}}); err != nil {
		t.Error(err)
	}
}

// Leadership is not handed to a stopping or stopped node while another node is available.
func TestLeadersGoToNodesThatServe(t *testing.T) {
	f := newCrew(t)
	m := f.found("a", "b", "c")
	if err := f.node("a").Drain(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, group := range m.GetGroups() {
		id := group.GetGroupId()
		want := group.ReplicaOn(f.node("c").ID()).GetReplicaId()
		for range 10 { // repeat, because the candidates are in random order
			if got := f.node("b").Successors(t.Context(), id); len(got) != 1 || got[0] != want {
				t.Fatalf("group %d goes to replicas %d while one node stops, want %d", id, got, want)
			}
		}
	}
	f.stop("a")
	for _, group := range m.GetGroups() {
		if got := f.node("b").Successors(t.Context(), group.GetGroupId()); len(got) != 1 || got[0] != group.ReplicaOn(f.node("c").ID()).GetReplicaId() {
			t.Errorf("group %d goes to replicas %d while one node is gone", group.GetGroupId(), got)
		}
	}
}
