package shardgroup_test

import (
	"context"
	"math"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// tombstoned returns the ids of a tenant's blocks that have tombstones in a group.
func (cl *cluster) tombstoned(group uint64, tenant string) (ids []string) {
	cl.t.Helper()
	answer := ask(cl, func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.ListTombstonesResponse, error) {
		return node.ListTombstones(ctx, &nodev1.ListTombstonesRequest{GroupId: group})
	})
	for _, info := range answer.GetTombstones() {
		if blocks := info.GetTombstone().GetBlocks(); blocks.GetTenant() == tenant {
			ids = append(ids, blocks.GetBlocks()...)
		}
	}
	return ids
}

// A stream's compaction job produces a block for a tenant that was deleted meanwhile. The block's object must be deleted, even
// though the stream's group is removed.
func TestStraysOutliveTheirGroup(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(3, 3, movesQuickly, func(o *shardgroup.Options) { o.Compaction.Lease = time.Hour })
		clients := cl.clients()
		m := cl.ranges()
		stream := m.Lookup(clusterv1.BlockPoint("", 1))
		tenant := "t"
		for m.Lookup(clusterv1.BlockPoint(tenant, 1)).GetGroupId() == stream.GetGroupId() {
			tenant += "t"
		}
		segment := testBlock(1, "", 1, 0, tenant)
		retried(cl.t, func() (*metastorev1.AddBlockResponse, error) {
			return clients.index.AddBlock(t.Context(), &metastorev1.AddBlockRequest{Block: segment})
		})
		poll := func(request *metastorev1.PollCompactionJobsRequest) *metastorev1.PollCompactionJobsResponse {
			return retried(cl.t, func() (*metastorev1.PollCompactionJobsResponse, error) {
				return clients.work.PollCompactionJobs(t.Context(), request)
			})
		}
		var given *metastorev1.PollCompactionJobsResponse
		wait.For(t, "a job", func() bool {
			given = poll(&metastorev1.PollCompactionJobsRequest{JobCapacity: 1})
			return len(given.GetCompactionJobs()) > 0
		})
		ask(cl, func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.DeleteTenantResponse, error) {
			return node.DeleteTenant(ctx, &nodev1.DeleteTenantRequest{GroupId: stream.GetGroupId(), Tenant: tenant, Until: uint64(time.Now().UnixMilli()),
				Ranges: []*clusterv1.RangeRef{{Keyspace: stream.GetKeyspace(), Lo: stream.GetLo(), Hi: stream.GetHi(), Epoch: stream.GetEpoch()}}})
		})
		poll(&metastorev1.PollCompactionJobsRequest{StatusUpdates: []*metastorev1.CompactionJobStatusUpdate{
			success(given.GetAssignments()[0], merge(given.GetCompactionJobs()[0], []*metastorev1.BlockMeta{segment})),
		}})
		cl.do(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_RemoveGroup{RemoveGroup: &nodev1.RemoveGroupAction{GroupId: stream.GetGroupId()}}})
		wait.For(t, "the end of the group", func() bool { return cl.ranges().Group(stream.GetGroupId()) == nil })
		if ids := cl.tombstoned(m.Lookup(clusterv1.BlockPoint(tenant, 1)).GetGroupId(), tenant); len(ids) != 1 {
			t.Errorf("the tenant's group is to delete %v, want the job's result", ids)
		}
	})
}

// The RECEIVE step of a range move may reach the target group after the move has ended. That group must not then wait for the range's
// data forever.
func TestLateReceiveIsCleared(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.foundByOptions(1, 2, movesQuickly)
		r := cl.ranges().Lookup(clusterv1.BlockPoint("", 1))
		to := next(cl.ranges(), r.GetGroupId())
		cl.away.Store(to)
		id := cl.move(r, to)
		cl.control(id, nodev1.ControlOperationAction_ACTION_CANCEL)
		cl.away.Store(0)
		cl.ended(id, clusterv1.Operation_STATE_FAILED)

		op, node := cl.operation(id), cl.node("a").Service()
		step := &raftlogv1.MoveStep{Step: raftlogv1.MoveStep_STEP_RECEIVE, OperationId: id, Copy: math.MaxInt64,
			Before: proto.CloneOf(op.GetBefore()[0]), After: proto.CloneOf(op.GetAfter()[0])}
		answer, err := node.StepMove(t.Context(), &nodev1.StepMoveRequest{GroupId: to, Step: step})
		if err != nil || answer.GetOutcome().GetMove().GetState() != raftlogv1.Move_STATE_RECEIVING {
			t.Fatalf("the late step was not taken: %v, %v", answer, err)
		}
		wait.For(t, "a group that can undo retention", func() bool {
			_, err := node.UndoRetention(t.Context(), &nodev1.UndoRetentionRequest{GroupId: to})
			return err == nil
		})
	})
}
