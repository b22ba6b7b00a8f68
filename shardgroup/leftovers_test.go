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
)

// tombstoned returns the ids of a tenant's blocks that have tombstones in a group.
func (s *site) tombstoned(group uint64, tenant string) (ids []string) {
	s.Helper()
	answer := ask(s, func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.ListTombstonesResponse, error) {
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
	t.Parallel() // the test spends most of its time waiting
	s := newSiteWith(t, 3, 3, func(o *shardgroup.Options) { o.HeartbeatInterval, o.Compaction.Lease = 50*time.Millisecond, time.Hour })
	m := s.ranges()
	stream := m.Lookup(clusterv1.BlockPoint("", 1))
	tenant := "t"
	for m.Lookup(clusterv1.BlockPoint(tenant, 1)).GetGroupId() == stream.GetGroupId() {
		tenant += "t"
	}
	segment := testBlock(1, "", 1, 0, tenant)
	retried(s, func() (*metastorev1.AddBlockResponse, error) {
		return s.index.AddBlock(t.Context(), &metastorev1.AddBlockRequest{Block: segment})
	})
	poll := func(request *metastorev1.PollCompactionJobsRequest) *metastorev1.PollCompactionJobsResponse {
		return retried(s, func() (*metastorev1.PollCompactionJobsResponse, error) {
			return s.work.PollCompactionJobs(t.Context(), request)
		})
	}
	var given *metastorev1.PollCompactionJobsResponse
	await(t, "a job", func() bool {
		given = poll(&metastorev1.PollCompactionJobsRequest{JobCapacity: 1})
		return len(given.GetCompactionJobs()) > 0
	})
	ask(s, func(ctx context.Context, node nodev1.NodeServiceClient) (*nodev1.DeleteTenantResponse, error) {
		return node.DeleteTenant(ctx, &nodev1.DeleteTenantRequest{GroupId: stream.GetGroupId(), Tenant: tenant, Until: uint64(time.Now().UnixMilli()),
			Ranges: []*clusterv1.RangeRef{{Keyspace: stream.GetKeyspace(), Lo: stream.GetLo(), Hi: stream.GetHi(), Epoch: stream.GetEpoch()}}})
	})
	poll(&metastorev1.PollCompactionJobsRequest{StatusUpdates: []*metastorev1.CompactionJobStatusUpdate{
		success(given.GetAssignments()[0], merge(given.GetCompactionJobs()[0], []*metastorev1.BlockMeta{segment})),
	}})
	s.operate(&nodev1.OperateRequest{Action: &nodev1.OperateRequest_RemoveGroup{RemoveGroup: &nodev1.RemoveGroupAction{GroupId: stream.GetGroupId()}}})
	await(t, "the end of the group", func() bool { return s.ranges().Group(stream.GetGroupId()) == nil })
	if ids := s.tombstoned(m.Lookup(clusterv1.BlockPoint(tenant, 1)).GetGroupId(), tenant); len(ids) != 1 {
		t.Errorf("the tenant's group is to delete %v, want the job's result", ids)
	}
}

// The RECEIVE step of a range move may reach the target group after the move has ended. That group must not then wait for the range's
// data forever.
func TestLateReceiveIsCleared(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	s := newMoveSite(t, 1, 2)
	r := s.ranges().Lookup(clusterv1.BlockPoint("", 1))
	to := next(s.ranges(), r.GetGroupId())
	s.away.Store(to)
	id := s.move(r, to)
	s.control(id, nodev1.ControlOperationAction_ACTION_CANCEL)
	s.away.Store(0)
	s.ended(id, clusterv1.Operation_STATE_FAILED)

	op, node := s.operation(id), s.c.node(0).Service()
	step := &raftlogv1.MoveStep{Step: raftlogv1.MoveStep_STEP_RECEIVE, OperationId: id, Copy: math.MaxInt64,
		Before: proto.CloneOf(op.GetBefore()[0]), After: proto.CloneOf(op.GetAfter()[0])}
	answer, err := node.StepMove(t.Context(), &nodev1.StepMoveRequest{GroupId: to, Step: step})
	if err != nil || answer.GetOutcome().GetMove().GetState() != raftlogv1.Move_STATE_RECEIVING {
		t.Fatalf("the late step was not taken: %v, %v", answer, err)
	}
	await(t, "a group that can undo retention", func() bool {
		_, err := node.UndoRetention(t.Context(), &nodev1.UndoRetentionRequest{GroupId: to})
		return err == nil
	})
}
