package shardgroup_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/storage/objects"
)

// Machines are upgraded one after the other, and each upgrade wipes the machine's local disk. The next upgrade starts as soon as the
// previous machine is ready. The new, empty nodes must replace the old ones without waiting for the repair delay. A new node must not
// report ready until its groups can survive the loss of the next machine.
func TestEmptyNodesTakeOverOneAfterTheOther(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		blocks := cl.add(cl.node("a"), 0, 6)
		cl.settings(&clusterv1.Settings{RepairAfter: int64(time.Hour)})
		var old []string
		for _, place := range []string{"c", "b", "a"} {
			old = append(old, cl.node(place).ID())
			cl.stop(place)
			node := cl.start("empty-"+place, at(place))
			for _, group := range node.Map().Proto().GetGroups() {
				if group.ReplicaOn(node.ID()).GetRole() != clusterv1.ReplicaRole_REPLICA_ROLE_VOTER {
					t.Fatalf("the node at %s is ready, but does not vote in %v", place, group)
				}
			}
		}
		wantBlocks(t, cl.node("a"), rangeMapSoon(t, cl.node("a")), blocks)
		for _, id := range old {
			wait.For(t, "the old node to be removed", func() bool { return stateOf(cl.state().GetMap(), id) == clusterv1.NodeState_NODE_STATE_REMOVED })
		}
	})
}

// The directory's leader changes at intervals shorter than the setting repair-after. The cluster must still start to rebuild a dead
// node's replicas.
func TestSilenceOutlastsLeaders(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		cl.settings(&clusterv1.Settings{RepairAfter: int64(10 * time.Second)})
		cl.stop("c")
		spare := cl.start("d", nil).ID()
		changed, changes := time.Now(), 0
		wait.For(t, "a replica on the spare node", func() bool {
			if time.Since(changed) > 3*time.Second {
				_, err := cl.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_TransferLeader{
					TransferLeader: &nodev1.TransferLeaderAction{GroupId: clusterv1.DirectoryGroup}}})
				if err == nil {
					changed, changes = time.Now(), changes+1
				}
			}
			for _, group := range cl.state().GetMap().GetGroups() {
				if group.ReplicaOn(spare) != nil {
					return true
				}
			}
			return false
		})
		if changes == 0 {
			t.Error("the leader has never changed")
		}
	})
}

// awaitStop calls AwaitStop on a node, and sends the node's name to the channel once the node may stop.
func (cl *cluster) awaitStop(name string, may chan<- string) {
	node := cl.node(name)
	go func() {
		if node.AwaitStop(cl.t.Context()) == nil {
			may <- name
		}
	}()
}

func TestStopsWaitForTheQuorum(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		// AwaitStop gives up after 15 heartbeat intervals without a leader, so the test uses the default interval.
		cl.change = func(o *shardgroup.Options) { o.HeartbeatInterval = time.Second }
		cl.found("a", "b", "c")
		may := make(chan string, 3)
		next := func() string {
			t.Helper()
			select {
			case name := <-may:
				return name
			case <-time.After(time.Minute):
				t.Fatal("no node may stop")
				return ""
			}
		}

		// If two nodes want to stop at the same time, the second waits until the first is back.
		cl.awaitStop("b", may)
		cl.awaitStop("c", may)
		first := next()
		cl.stop(first)
		cl.add(cl.node("a"), 0, 3)
		wait.For(t, "the stopped node to count as silent", func() bool {
			silent := 0
			for _, node := range cl.state().GetNodes() {
				if !node.GetAlive() && !node.GetUnheard() {
					silent++
				}
			}
			return silent == 1
		})
		if len(may) > 0 {
			t.Fatalf("%s may stop while %s is down", <-may, first)
		}
		cl.start(first, nil)
		second := next()
		cl.stop(second)

		// If AwaitStop times out, its error says what it was waiting for.
		limited, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		err := cl.node("a").AwaitStop(limited)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("a may stop while %s is down: %v", second, err)
		}
		// Node "a" still wants to stop. When all nodes want to stop, none of them waits.
		cl.awaitStop(first, may)
		next()
	})
}

// When all nodes stop at once, the last one has a write in flight that no quorum will ever commit.
func TestLastNodeStopsPromptly(t *testing.T) {
	alwaysSimulated(t, func(t *testing.T, cl *cluster) {
		cl.found(trio...)
		write := addRequest(t, cl.ranges(), testBlock(0, "", 0, 0, "anna"))
		last, next := cl.leader(write.GetGroupId())
		cl.stop(next)
		cl.stop(nextInTrio(next))
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		if _, err := cl.node(last).Service().AddBlock(ctx, write); ctx.Err() == nil {
			t.Fatalf("the write did not wait for a quorum: %v", err)
		}
		began := time.Now()
		cl.stop(last)
		if took := time.Since(began); took > time.Second {
			t.Errorf("the stop took %s", took)
		}
	})
}

func TestUnattendedFoundingRefusesAnOwnedBucket(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		node, err := cl.open("a", nil)
		if err != nil {
			t.Fatal(err)
		}
		bucket, err := objects.Open(objects.Options{Folder: t.TempDir()}, prometheus.NewRegistry())
		if err != nil {
			t.Fatal(err)
		}
		m, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{ClusterID: "6f1c1d0e-6a55-4a53-9b0a-000000000001",
			Node: cl.hello(node).GetNode(), Groups: 1, StreamGroups: 1})
		if err == nil {
			err = node.RecoverDeadLetters(bucket, 0)
		}
		if err != nil {
			t.Fatal(err)
		}
		request := &nodev1.FoundRequest{Map: m, NodeId: node.ID(), NeedsFreeBucket: true}
		for record, want := range map[string]string{`{"cluster_id": "6f1c1d0e-6a55-4a53-9b0a-000000000002"}`: "belongs to cluster", "damaged": "cannot be read"} {
			err = bucket.Put(t.Context(), "skerry-owner.json", []byte(record))
			if err == nil {
				_, err = node.Service().Found(t.Context(), request)
			}
			if err == nil || !strings.Contains(err.Error(), want) || node.ClusterID() != "" {
				t.Fatalf("over %s: %v, want %q", record, err, want)
			}
		}
		err = bucket.Delete(t.Context(), "skerry-owner.json")
		if err == nil {
			_, err = node.Service().Found(t.Context(), request)
		}
		if err != nil {
			t.Fatal(err)
		}
	})
}
