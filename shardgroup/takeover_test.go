package shardgroup_test

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
	"github.com/skerrydb/skerry/storage/objects"
)

// letterPause is the time between sweeps for dead letters.
const letterPause = 20 * time.Millisecond

func (cl *cluster) recoverLetters(bucket objects.Bucket, names ...string) {
	cl.t.Helper()
	for _, name := range names {
		if err := cl.node(name).RecoverDeadLetters(bucket, letterPause); err != nil {
			cl.t.Fatal(err)
		}
	}
}

// freshSegment returns a segment created at the current time, in the form in which queries return it.
func freshSegment(shard uint32) *metastorev1.BlockMeta {
	block := segmentNow(shard, "anna", "shop", 100)
	block.StringTable = []string{"", block.StringTable[3], "anna", "shop"}
	block.CreatedBy, block.Datasets[0].Tenant, block.Datasets[0].Name = 1, 2, 3
	return block
}

// leaveLetters stores new segments in a bucket as dead letters.
func leaveLetters(t *testing.T, bucket objects.Bucket) (left []*metastorev1.BlockMeta) {
	for shard := range uint32(6) {
		left = append(left, freshSegment(shard))
		leave(t, bucket, left[shard])
	}
	return left
}

// reported waits until the directory's leader has reports from all groups. If the parameter blocks is true, the reports must show at
// least one block, and otherwise none.
func (cl *cluster) reported(blocks bool) {
	cl.t.Helper()
	wait.For(cl.t, "reports", func() bool {
		state, held, led := cl.state(), uint64(0), map[uint64]bool{}
		for _, node := range state.GetNodes() {
			for _, replica := range node.GetReport().GetReplicas() {
				if replica.GetLeaderReplicaId() == replica.GetReplicaId() {
					led[replica.GetGroupId()] = true
					held += replica.GetBlocks()
				}
			}
		}
		return len(led) == len(state.GetMap().GetGroups()) && held > 0 == blocks
	})
}

// A new cluster shares the bucket of a running metastore. Dead letters belong to that metastore, even after imports, until a
// client adds a block to the new cluster. From then on they permanently belong to the new cluster, on all nodes.
func TestBucketIsTakenOverByTheFirstAdd(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		names := []string{"a", "b", "c"}
		cl.found(names...)
		bucket := openBucket(t)
		cl.recoverLetters(bucket, names...)
		left := leaveLetters(t, bucket)

		m := rangeMapSoon(t, cl.node("a"))
		old := freshSegment(1)
		imported := addRequest(t, m, old)
		imported.FromClient = false
		retried(t, func() (*nodev1.AddBlockResponse, error) {
			return cl.node("a").Service().AddBlock(t.Context(), imported)
		})
		refused := addRequest(t, m, freshSegment(1))
		refused.Block = []byte("no block")
		if _, err := cl.node("a").Service().AddBlock(t.Context(), refused); status.Code(err) != codes.InvalidArgument {
			t.Errorf("no block was added: %v", err)
		}
		cl.reported(true)
		for _, name := range names {
			answer, err := cl.node(name).Service().GetDLQStatus(t.Context(), &nodev1.GetDLQStatusRequest{})
			if err != nil || !answer.GetLeftAlone() || answer.GetOldestLeft() == 0 {
				t.Errorf("node %s does not say that it leaves them alone: %v, %v", name, answer, err)
			}
		}
		if n := len(letters(t, bucket, "dlq/")); n != len(left) {
			t.Fatalf("%d dead letters of another metastore are left, want %d", n, len(left))
		}

		first := freshSegment(2)
		retried(t, func() (*nodev1.AddBlockResponse, error) {
			return cl.node("b").Service().AddBlock(t.Context(), addRequest(t, m, first))
		})
		wait.For(t, "the queue to be empty", func() bool { return len(letters(t, bucket, "dlq/")) == 0 })
		wantBlocks(t, cl.node("c"), m, append(left, old, first))

		takenOverAt := func() int64 { return cl.state().GetMap().GetCluster().GetTakenOverAt() }
		at := takenOverAt()
		for _, name := range names {
			cl.stop(name)
		}
		for _, name := range names {
			cl.mustOpen(name, nil)
		}
		for _, name := range names {
			cl.ready(cl.node(name))
		}
		cl.recoverLetters(bucket, names...)
		more := leaveLetters(t, bucket)
		wait.For(t, "the queue to be empty again", func() bool { return len(letters(t, bucket, "dlq/")) == 0 })
		wantBlocks(t, cl.node("a"), rangeMapSoon(t, cl.node("a")), more)
		if got := takenOverAt(); at == 0 || got != at {
			t.Errorf("taken over at %d, after a restart %d", at, got)
		}
	})
}

// An operator can take over the bucket without waiting for a client's first add.
func TestBucketIsTakenOverByAnOperator(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a")
		bucket := openBucket(t)
		cl.recoverLetters(bucket, "a")
		left := leaveLetters(t, bucket)
		for _, changed := range []bool{true, false} {
			answer, err := cl.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_TakeOver{TakeOver: &raftlogv1.TakeOver{}}})
			if err != nil || answer.GetChanged() != changed {
				t.Errorf("got %v, %v, want changed %t", answer, err, changed)
			}
		}
		wait.For(t, "the queue to be empty", func() bool { return len(letters(t, bucket, "dlq/")) == 0 })
		wantBlocks(t, cl.node("a"), rangeMapSoon(t, cl.node("a")), left)
	})
}

// A cluster in data format 1 recovers all dead letters that it finds. If it holds blocks when it is upgraded to format 2, it counts as
// having taken over its bucket. Otherwise it waits for a client's first AddBlock, like a new cluster.
func TestUpgradedClustersHaveTakenOver(t *testing.T) {
	for name, blocks := range map[string]bool{"with blocks": true, "empty": false} {
		t.Run(name, func(t *testing.T) {
			simulated(t, func(t *testing.T, cl *cluster) {
				node, err := cl.open("a", nil)
				if err != nil {
					t.Fatal(err)
				}
				cl.foundWith(cl.inFirstFormat(node, 2))
				bucket := openBucket(t)
				cl.recoverLetters(bucket, "a")
				if blocks {
					leaveLetters(t, bucket)
					wait.For(t, "the queue to be empty", func() bool { return len(letters(t, bucket, "dlq/")) == 0 })
				}
				cl.reported(blocks)
				takeOver := &nodev1.OperateRequest{Action: &nodev1.OperateRequest_TakeOver{TakeOver: &raftlogv1.TakeOver{}}}
				if _, err := cl.operate(takeOver); err != nil || cl.state().GetMap().GetCluster().GetTakenOverAt() != 0 {
					t.Errorf("a cluster of format 1 failed, or recorded it: %v", err)
				}
				wait.For(t, "the node to be registered with its build", func() bool {
					return cl.state().GetMap().GetNodes()[0].GetMaxFormat() == clusterv1.MaxFormat
				})
				cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_ActivateFormat{ActivateFormat: &raftlogv1.ActivateFormat{Format: clusterv1.SecondFormat}}})
				if got := cl.state().GetMap().GetCluster().TakenOver(); got != blocks {
					t.Errorf("taken over: %t, want %t", got, blocks)
				}
			})
		})
	}
}
