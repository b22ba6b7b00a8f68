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
	"github.com/skerrydb/skerry/storage/objects"
)

// Machines are upgraded one after the other, and each upgrade wipes the machine's local disk. The next upgrade starts as soon as the
// previous machine is ready. The new, empty nodes must replace the old ones without waiting for the repair delay. A new node must not
// report ready until its groups can survive the loss of the next machine.
func TestEmptyNodesTakeOverOneAfterTheOther(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	f := newCrew(t)
	f.found("a", "b", "c")
	blocks := f.add(f.node("a"), 0, 6)
	f.settings(&clusterv1.Settings{RepairAfter: int64(time.Hour)})
	var old []string
	for _, place := range []string{"c", "b", "a"} {
		old = append(old, f.node(place).ID())
		f.stop(place)
		node := f.start("empty-"+place, at(place))
		for _, group := range node.Map().Proto().GetGroups() {
			if group.ReplicaOn(node.ID()).GetRole() != clusterv1.ReplicaRole_REPLICA_ROLE_VOTER {
				t.Fatalf("the node at %s is ready, but does not vote in %v", place, group)
			}
		}
	}
	wantBlocks(t, f.node("a"), rangeMapSoon(t, f.node("a")), blocks)
	for _, id := range old {
		await(t, "the old node to be removed", func() bool { return stateOf(f.state().GetMap(), id) == clusterv1.NodeState_NODE_STATE_REMOVED })
	}
}

// The directory's leader changes at intervals shorter than the setting repair-after. The cluster must still start to rebuild a dead
// node's replicas.
func TestSilenceOutlastsLeaders(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	f := newCrew(t)
	f.found("a", "b", "c")
	f.settings(&clusterv1.Settings{RepairAfter: int64(10 * time.Second)})
	f.stop("c")
	spare := f.start("d", nil).ID()
	changed, changes := time.Now(), 0
	await(t, "a replica on the spare node", func() bool {
		if time.Since(changed) > 3*time.Second {
			_, err := f.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_TransferLeader{
				TransferLeader: &nodev1.TransferLeaderAction{GroupId: clusterv1.DirectoryGroup}}})
			if err == nil {
				changed, changes = time.Now(), changes+1
			}
		}
		for _, group := range f.state().GetMap().GetGroups() {
			if group.ReplicaOn(spare) != nil {
				return true
			}
		}
		return false
	})
	if changes == 0 {
		t.Error("the leader has never changed")
	}
}

// awaitStop calls AwaitStop on a node, and sends the node's name to the channel once the node may stop.
func (f *crew) awaitStop(name string, may chan<- string) {
	node := f.node(name)
	go func() {
		if node.AwaitStop(f.t.Context()) == nil {
			may <- name
		}
	}()
}

func TestStopsWaitForTheQuorum(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	f := newCrew(t)
	// AwaitStop gives up after 15 heartbeat intervals without a leader. Use a long interval, so that a busy machine does not cause that.
	f.change = func(o *shardgroup.Options) { o.HeartbeatInterval = time.Second }
	f.found("a", "b", "c")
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
	f.awaitStop("b", may)
	f.awaitStop("c", may)
	first := next()
	f.stop(first)
	f.add(f.node("a"), 0, 3)
	await(t, "the stopped node to count as silent", func() bool {
		silent := 0
		for _, node := range f.state().GetNodes() {
			if !node.GetAlive() && !node.GetUnheard() {
				silent++
			}
		}
		return silent == 1
	})
	if len(may) > 0 {
		t.Fatalf("%s may stop while %s is down", <-may, first)
	}
	f.start(first, nil)
	second := next()
	f.stop(second)

	// If AwaitStop times out, its error says what it was waiting for.
	limited, cancel := context.WithTimeout(t.Context(), 4*time.Second)
	defer cancel()
	err := f.node("a").AwaitStop(limited)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("a may stop while %s is down: %v", second, err)
	}
	// Node "a" still wants to stop. When all nodes want to stop, none of them waits.
	f.awaitStop(first, may)
	next()
}

func TestUnattendedFoundingRefusesAnOwnedBucket(t *testing.T) {
	f := newCrew(t)
	node, err := f.open("a", nil)
	if err != nil {
		t.Fatal(err)
	}
	bucket, err := objects.Open(objects.Options{Folder: t.TempDir()}, prometheus.NewRegistry())
	if err != nil {
		t.Fatal(err)
	}
	m, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{ClusterID: "6f1c1d0e-6a55-4a53-9b0a-000000000001",
		Node: f.hello(node).GetNode(), Groups: 1, StreamGroups: 1})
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
}
