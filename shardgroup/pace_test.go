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

// The node must be able to take all jobs back, so even an idle one hands out only those of a few seconds at once.
func TestReturningWorkersDoNotGetAllJobsAtOnce(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(1, 1, peerless)
		node, due := cl.node("a"), 100*runtime.GOMAXPROCS(0)
		m := rangeMapSoon(t, node)
		for serial := range due {
			add(t, node, m, testBlock(serial, "", uint32(1+serial), 0, "anna"))
		}
		time.Sleep(time.Minute) // All blocks become due.
		round := func() (jobs int) {
			for range due / 16 {
				response, _ := node.Service().PollCompaction(t.Context(), pollRequest(32))
				jobs += len(response.GetPoll().GetCompactionJobs())
			}
			return jobs
		}
		first := round()
		time.Sleep(5 * time.Second)
		if second := round(); first == 0 || first > due*3/4 || second == 0 {
			t.Errorf("of %d jobs, %d were assigned at first, and %d in the next round", due, first, second)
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
