package shardgroup_test

import (
	"runtime"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func TestReturningWorkersGetFewJobsAtFirst(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(1, 1, peerless)
		node, due := cl.node("a"), 20*runtime.GOMAXPROCS(0)
		m := rangeMapSoon(t, node)
		for serial := range due {
			add(t, node, m, testBlock(serial, "", uint32(1+serial), 0, "anna"))
		}
		time.Sleep(time.Minute) // All blocks become due.
		paced := func() bool {
			status, _ := node.Service().CompactionStatus(t.Context(), &nodev1.CompactionStatusRequest{GroupId: dataGroup})
			return status.GetPaced()
		}
		jobs, before := 0, paced()
		for range due {
			response, _ := node.Service().PollCompaction(t.Context(), pollRequest(4))
			jobs += len(response.GetPoll().GetCompactionJobs())
		}
		if jobs < due/4 || jobs > due*3/4 || before || !paced() {
			t.Errorf("%d of %d jobs were assigned; paced before: %t, and after: %t", jobs, due, before, paced())
		}
	})
}

func TestLongQueueIsIndexedEarly(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(1, 1, peerless)
		node, longest := cl.node("a"), 0
		rangeMapSoon(t, node)
		for serial := 1; serial <= 300; serial++ {
			blocks := []*metastorev1.BlockMeta{testBlock(serial, "anna", 1, 1, "anna")}
			transfer := &raftlogv1.OutgoingTransfer{Stream: 1, Incarnation: 1, Tenant: "anna", Number: uint64(serial), Blocks: blocks}
			retried(t, func() (*nodev1.AcceptTransfersResponse, error) {
				return node.Service().AcceptTransfers(t.Context(), &nodev1.AcceptTransfersRequest{
					GroupId: dataGroup, Range: &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT, Epoch: 1},
					Transfers: &raftlogv1.AcceptTransfers{Transfers: []*raftlogv1.OutgoingTransfer{transfer}},
				})
			})
			longest = max(longest, retried(t, func() (int, error) { return node.UnindexedCount(dataGroup, "anna", 1) }))
		}
		if longest != 255 {
			t.Errorf("up to %d blocks were unindexed", longest)
		}
	})
}
