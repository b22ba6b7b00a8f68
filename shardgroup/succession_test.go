package shardgroup_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/storage/objects"
)

// The nodes of a replaced cluster must stop. Node "a" is running when the new cluster appears, node "b" starts afterwards, and node "d"
// has no cluster yet.
func TestSupersededNodesStop(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		old := cl.found("a", "b")
		cl.stop("b")

		// The new node must not join the old cluster before the new one is created.
		cl.hide("a", true)
		cl.hide("c", true)
		successor, err := cl.open("c", nil)
		if err != nil {
			t.Fatal(err)
		}
		first, err := shardgroup.NewFounding(shardgroup.FoundingLayout{
			ClusterID: uuid.New().String(), Groups: 1, CreatedAt: time.Now().UnixNano(),
			Nodes: []*clusterv1.Node{cl.hello(successor).GetNode()},
		})
		if err != nil || !first.GetCluster().Supersede(old.GetCluster()) {
			t.Fatalf("no successor: %v", err)
		}
		// The old cluster has no majority and cannot admit nodes, but node "a" still responds at one of the -join addresses.
		cl.hide("a", false)
		if err := foundNode(t, successor, first); err != nil {
			t.Fatal(err)
		}
		cl.ready(successor)
		cl.hide("c", false)

		select {
		case err := <-cl.node("a").Failed():
			if !errors.Is(err, fault.ErrSuperseded) || !strings.Contains(err.Error(), successor.ClusterID()) {
				t.Fatalf("the running node ends with: %v", err)
			}
		case <-time.After(2 * time.Minute):
			t.Fatal("the running node goes on")
		}
		// Node "a" still answers, so the -join addresses lead to both clusters.
		if joined := cl.start("d", nil); joined.ClusterID() != successor.ClusterID() {
			t.Errorf("a new node has joined cluster %s", joined.ClusterID())
		}
		cl.stop("a")
		if _, err := cl.open("b", nil); !errors.Is(err, fault.ErrSuperseded) {
			t.Errorf("a node that returns: %v", err)
		}
		cl.stop("c")
		cl.stop("d")
		for _, name := range []string{"a", "b"} {
			if _, err := cl.open(name, nil); !errors.Is(err, fault.ErrSuperseded) {
				t.Errorf("node %s, while the successor is out of reach: %v", name, err)
			}
		}
	})
}

// recordReads counts how often the owner record is read.
type recordReads struct {
	objects.Bucket
	count atomic.Int64
}

func (b *recordReads) Get(ctx context.Context, name string, limit int64) ([]byte, error) {
	if name == owner.RecordName {
		b.count.Add(1)
	}
	return b.Bucket.Get(ctx, name, limit)
}

// Only the cluster that owns a bucket may change what is in it.
func TestOnlyTheOwnerUsesTheBucket(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	node, m, clock := openAt(t, nil)
	bucket, service := &recordReads{Bucket: openBucket(t)}, node.Service()
	if err := node.RecoverDeadLetters(bucket, letterPause); err != nil {
		t.Fatal(err)
	}
	add(t, node, m, testBlock(1, "", 1, 0, "anna"))
	wait.For(t, "the claim of the bucket", func() bool {
		record, _ := bucket.Get(t.Context(), owner.RecordName, 1<<20) // empty while there is none
		return strings.Contains(string(record), node.ClusterID())
	})

	// While the cluster still owns the bucket, create a job that carries a tombstone, and leave the job unassigned.
	_, err := service.ImportTombstones(t.Context(), &nodev1.ImportTombstonesRequest{
		GroupId: dataGroup, Range: m.Cover(clusterv1.Keyspace_KEYSPACE_TENANT, 0, 0)[0].Ref,
		Tombstones: []*metastorev1.Tombstones{{Blocks: &metastorev1.BlockTombstones{
			Name: "job", Tenant: "anna", Shard: 3, CompactionLevel: 1, Blocks: []string{testBlock(2, "anna", 3, 1).Id},
		}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	clock.advance(time.Hour)
	poll(t, node, 3)
	if listed := tombstones(t, node); len(listed) != 1 || listed[0].GetJob() == "" {
		t.Fatalf("tombstones %v", listed)
	}
	deletes := func() bool {
		jobs := poll(t, node, 3).GetPoll().GetCompactionJobs()
		return slices.ContainsFunc(jobs, func(job *metastorev1.CompactionJob) bool { return len(job.GetTombstones()) > 0 })
	}

	other := uuid.New().String()
	if err := bucket.Put(t.Context(), owner.RecordName, []byte(`{"cluster_id":"`+other+`"}`)); err != nil {
		t.Fatal(err)
	}
	wait.For(t, "doctor to name the owner", func() bool {
		state, _ := service.ClusterState(t.Context(), &nodev1.ClusterStateRequest{}) // no findings while there is no leader
		return slices.ContainsFunc(state.GetFindings(), func(f *nodev1.Finding) bool {
			return f.GetCode() == "bucket-not-owned" && strings.Contains(f.GetCause(), other)
		})
	})
	// To wait for dead-letter sweeps, count the reads of the owner record, which happen equally often. Wait for several, because one
	// sweep may have started before the owner changed.
	awaitSweeps := func() {
		reads := bucket.count.Load()
		wait.For(t, "some sweeps", func() bool { return bucket.count.Load() > reads+10 })
	}
	awaitSweeps()
	leave(t, bucket, freshSegment(1))
	awaitSweeps()
	add(t, node, m, testBlock(3, "", 1, 0, "anna"))
	if deletes() {
		t.Error("a deletion was handed out in the bucket of another cluster")
	}
	status, err := service.GetDLQStatus(t.Context(), &nodev1.GetDLQStatusRequest{})
	if err != nil || !status.GetLeftAlone() || status.GetOldestLeft() == 0 {
		t.Errorf("the dead letter is not left alone: %v, %v", status, err)
	}
	if _, err := service.PurgeDLQ(t.Context(), &nodev1.PurgeDLQRequest{All: true}); err == nil || !strings.Contains(err.Error(), other) {
		t.Errorf("a purge of another cluster's dead letters: %v", err)
	}

	request := &nodev1.OperateRequest{RequestId: make([]byte, 16), Action: &nodev1.OperateRequest_TakeOver{TakeOver: &raftlogv1.TakeOver{}}}
	if response := retried(t, func() (*nodev1.OperateResponse, error) { return service.Operate(t.Context(), request) }); !response.GetChanged() {
		t.Errorf("the takeover changed nothing: %v", response)
	}
	if !deletes() {
		t.Error("the owner hands out no deletion")
	}
	wait.For(t, "the owner to take the dead letter", func() bool { return len(letters(t, bucket, "dlq/")) == 0 })
}
