package shardgroup_test

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// awaitRanges waits until the directory has the given number of ranges, and no operation is running.
func (cl *cluster) awaitRanges(want int) *clusterv1.Map {
	cl.t.Helper()
	var m *clusterv1.Map
	wait.For(cl.t, fmt.Sprint(want, " ranges"), func() bool {
		state := cl.state()
		if len(state.GetMap().GetRanges()) != want || slices.ContainsFunc(state.GetOperations(), func(o *clusterv1.Operation) bool {
			return !o.Ended()
		}) {
			return false
		}
		var err error
		if m, err = clusterv1.NewMap(state.GetMap()); err != nil {
			cl.t.Fatal(err)
		}
		return true
	})
	return m
}

// Ranges are split and merged while blocks are written. A request with a stale epoch gets the current ranges in its error.
func TestSplitAndMergeUnderWrites(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		a := cl.node("a")
		w := cl.write("a", "b", "c")
		old := rangeMapSoon(t, a)
		before := len(old.Proto().GetRanges())
		block := testBlock(1_000_000, "", 1, 0, "anna")
		keyspace, point := clusterv1.BlockPoint(block.TenantName(), block.GetShard())
		split := old.Lookup(keyspace, point)
		cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_Split{Split: &nodev1.SplitAction{RangeId: split.GetRangeId()}}})
		m := cl.awaitRanges(before + 1)
		var err error
		wait.For(t, "a leader's answer", func() bool {
			_, err = a.Service().AddBlock(t.Context(), addRequest(t, old, block))
			return status.Code(err) != codes.Unavailable
		})
		corrected := fault.RouteDetail(err).GetCurrent()
		if status.Code(err) != codes.Aborted || len(corrected) == 0 || corrected[0].GetEpoch() != split.GetEpoch()+1 {
			t.Errorf("an old epoch: %v, corrected to %v", err, corrected)
		}
		retried(t, func() (*nodev1.AddBlockResponse, error) {
			return a.Service().AddBlock(t.Context(), addRequest(t, m, block))
		})
		low := m.Lookup(keyspace, split.GetLo())
		cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_Merge{Merge: &nodev1.MergeAction{RangeId: low.GetRangeId()}}})
		m = cl.awaitRanges(before)
		wantBlocks(t, a, m, append(w.end(), block))
		if merged := m.Lookup(keyspace, point); merged.GetEpoch() != split.GetEpoch()+2 {
			t.Errorf("the merged range is %v", merged)
		}
	})
}

// New groups get replicas and an identity, but no ranges. Repeating a request creates no further groups.
func TestGroupsAreCreated(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		request := func() *nodev1.OperateRequest {
			return &nodev1.OperateRequest{RequestId: bytes.Repeat([]byte{7}, 16), Action: &nodev1.OperateRequest_CreateGroups{
				CreateGroups: &nodev1.CreateGroupsAction{Count: 2}}}
		}
		if ids := cl.do(request()).GetGroupIds(); !slices.Equal(ids, []uint64{4, 5}) {
			t.Errorf("made groups %v", ids)
		}
		if again := cl.do(request()); again.GetChanged() || !slices.Equal(again.GetGroupIds(), []uint64{4, 5}) {
			t.Errorf("a repeat made groups %v", again)
		}
		wait.For(t, "the groups to be active", func() bool {
			m := cl.state().GetMap()
			return len(m.GetGroups()) == 5 && !slices.ContainsFunc(m.GetGroups(), func(g *clusterv1.Group) bool {
				return g.GetState() == clusterv1.GroupState_GROUP_STATE_CREATING || len(g.Voters()) != 3
			})
		})
		wait.For(t, "replicas everywhere", func() bool {
			return len(cl.node("a").Groups()) == 5 && len(cl.node("b").Groups()) == 5 && len(cl.node("c").Groups()) == 5
		})
		cl.stop("b")
		cl.start("b", nil)
	})
}

// leads returns how many groups a node leads.
func leads(node *shardgroup.Node) (count int) {
	for _, group := range node.Groups() {
		if node.LeaderEpoch(group) > 0 {
			count++
		}
	}
	return count
}

// Leaders spread evenly over the nodes, and then stay put. They move away from a node that drains or stops, and return when it
// is up again.
func TestLeadersSpreadAndDrain(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_CreateGroups{CreateGroups: &nodev1.CreateGroupsAction{Count: 4}}})
		names := []string{"a", "b", "c"}
		// The cluster has settled when all groups are active, and the nodes have about the same weight. A node's weight is the number of
		// groups that it leads, where the group with the streams counts twice. An empty plan would prove nothing: it is empty in mid-change, too.
		settled := func() bool {
			creating := slices.ContainsFunc(cl.state().GetMap().GetGroups(), func(g *clusterv1.Group) bool {
				return g.GetState() == clusterv1.GroupState_GROUP_STATE_CREATING
			})
			synctest.Wait() // No leader changes while the weights are counted.
			var weights [3]int
			for i, name := range names {
				weights[i] = leads(cl.node(name)) + int(min(1, cl.node(name).LeaderEpoch(2)))
			}
			slices.Sort(weights[:])
			return !creating && weights == [3]int{2, 3, 3}
		}
		wait.For(t, "the leaders to be spread", settled)
		was := cl.state()
		epochs := func() (all [3][8]uint64) {
			for i, name := range names {
				for group := range uint64(8) {
					all[i][group] = cl.node(name).LeaderEpoch(group)
				}
			}
			return all
		}
		before := epochs()
		time.Sleep(10 * time.Second)
		if after, now := epochs(), cl.state(); after != before || !proto.Equal(now.GetMap(), was.GetMap()) || len(now.GetPlan()) > 0 {
			t.Errorf("leaders moved for nothing: %v, were %v; the plan is %v", after, before, now.GetPlan())
		}
		cl.setState(cl.node("b").ID(), clusterv1.NodeState_NODE_STATE_DRAINING)
		wait.For(t, "the leaders to leave", func() bool { return leads(cl.node("b")) == 0 && leads(cl.node("a"))+leads(cl.node("c")) == 7 })
		cl.setState(cl.node("b").ID(), clusterv1.NodeState_NODE_STATE_UP)
		wait.For(t, "leaders to return", settled)
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		defer cancel()
		if err := cl.node("c").Drain(ctx); err != nil {
			t.Error(err)
		}
		wait.For(t, "the node to lead nothing", func() bool { return leads(cl.node("c")) == 0 })
		if phase := cl.hello(cl.node("c")).GetPhase(); phase != "stopping" || cl.node("c").Ready() == nil {
			t.Errorf("a node that stops says %q", phase)
		}
	})
}

// A watcher gets the whole map first and then its changes, even from a node without a replica of the directory.
func TestMapIsWatched(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		// With a single directory replica, two of the nodes have none.
		cl.settings(&clusterv1.Settings{DirectoryReplicas: 1})
		name := ""
		wait.For(t, "a node without a replica of the directory", func() bool {
			for _, node := range []string{"a", "b", "c"} {
				if !slices.Contains(cl.node(node).Groups(), clusterv1.DirectoryGroup) {
					name = node
				}
			}
			return name != ""
		})
		client, err := cl.peer(name)
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		stream, err := client.WatchMap(ctx, &nodev1.WatchMapRequest{})
		if err != nil {
			t.Fatal(err)
		}
		var m *clusterv1.RangeMap
		changes := 0
		for wanted := uint64(0); changes < 3; {
			update, err := stream.Recv()
			if err != nil {
				t.Fatal(err)
			}
			if snapshot := update.GetSnapshot(); snapshot != nil {
				if m != nil {
					t.Error("a watcher that kept up got the whole map again")
				}
				m = snapshot
			} else if m, err = clusterv1.Apply(m, update.GetDelta()); err != nil {
				t.Fatal(err)
			}
			if m.GetCluster().GetMapVersion() >= wanted {
				changes++
				wanted = cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_CreateGroups{
					CreateGroups: &nodev1.CreateGroupsAction{Count: 1}}}).GetMapVersion()
			}
		}
		if len(m.GetGroups()) < 5 {
			t.Errorf("the watcher has %d groups", len(m.GetGroups()))
		}
	})
}
