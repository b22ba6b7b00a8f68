package nodeclient

import (
	"context"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Direct returns a client for a node in the same process. It calls the server's methods without a connection or encoding. The server
// must not modify or keep the request, and must not use the response after returning it. Call options are ignored. Errors are
// converted as gRPC would convert them.
func Direct(server nodev1.NodeServiceServer) nodev1.NodeServiceClient { return direct{server} }

type direct struct{ server nodev1.NodeServiceServer }

// IsDirect reports whether a client belongs to a node in the same process.
func IsDirect(node nodev1.NodeServiceClient) bool {
	_, inside := node.(direct)
	return inside
}

func (d direct) AddBlock(ctx context.Context, in *nodev1.AddBlockRequest, _ ...grpc.CallOption) (*nodev1.AddBlockResponse, error) {
	return call(ctx, in, d.server.AddBlock)
}

// checkedBlocks is implemented by nodes that can skip validating a block that a router in the same process has already validated.
type checkedBlocks interface {
	AddCheckedBlock(context.Context, *nodev1.AddBlockRequest, *metastorev1.BlockMeta) (*nodev1.AddBlockResponse, error)
}

// AddChecked is like AddBlock, but also takes the decoded and validated block, so that a node in this process need not validate it again.
func AddChecked(
	ctx context.Context, node nodev1.NodeServiceClient, in *nodev1.AddBlockRequest, block *metastorev1.BlockMeta,
) (*nodev1.AddBlockResponse, error) {
	if d, inside := node.(direct); inside {
		if server, ok := d.server.(checkedBlocks); ok {
			return call(ctx, in, func(ctx context.Context, in *nodev1.AddBlockRequest) (*nodev1.AddBlockResponse, error) {
				return server.AddCheckedBlock(ctx, in, block)
			})
		}
	}
	return node.AddBlock(ctx, in)
}

func (d direct) GetBlocks(ctx context.Context, in *nodev1.GetBlocksRequest, _ ...grpc.CallOption) (*nodev1.GetBlocksResponse, error) {
	return call(ctx, in, d.server.GetBlocks)
}

func (d direct) QueryBlocks(ctx context.Context, in *nodev1.QueryRequest, _ ...grpc.CallOption) (*nodev1.QueryBlocksResponse, error) {
	return call(ctx, in, d.server.QueryBlocks)
}

func (d direct) QueryLabels(ctx context.Context, in *nodev1.QueryRequest, _ ...grpc.CallOption) (*nodev1.QueryLabelsResponse, error) {
	return call(ctx, in, d.server.QueryLabels)
}

func (d direct) ListTenants(ctx context.Context, in *nodev1.ListTenantsRequest, _ ...grpc.CallOption) (*nodev1.ListTenantsResponse, error) {
	return call(ctx, in, d.server.ListTenants)
}

func (d direct) TenantStats(ctx context.Context, in *nodev1.TenantStatsRequest, _ ...grpc.CallOption) (*nodev1.TenantStatsResponse, error) {
	return call(ctx, in, d.server.TenantStats)
}

func (d direct) ListTenantStats(ctx context.Context, in *nodev1.ListTenantStatsRequest, _ ...grpc.CallOption) (*nodev1.ListTenantStatsResponse, error) {
	return call(ctx, in, d.server.ListTenantStats)
}

func (d direct) RangeMap(ctx context.Context, in *nodev1.RangeMapRequest, _ ...grpc.CallOption) (*nodev1.RangeMapResponse, error) {
	return call(ctx, in, d.server.RangeMap)
}

func (d direct) GroupStatus(ctx context.Context, in *nodev1.GroupStatusRequest, _ ...grpc.CallOption) (*nodev1.GroupStatusResponse, error) {
	return call(ctx, in, d.server.GroupStatus)
}

func (d direct) PollCompaction(ctx context.Context, in *nodev1.PollCompactionRequest, _ ...grpc.CallOption) (*nodev1.PollCompactionResponse, error) {
	return call(ctx, in, d.server.PollCompaction)
}

func (d direct) CompactionStatus(ctx context.Context, in *nodev1.CompactionStatusRequest, _ ...grpc.CallOption) (*nodev1.CompactionStatusResponse, error) {
	return call(ctx, in, d.server.CompactionStatus)
}

func (d direct) ListTombstones(ctx context.Context, in *nodev1.ListTombstonesRequest, _ ...grpc.CallOption) (*nodev1.ListTombstonesResponse, error) {
	return call(ctx, in, d.server.ListTombstones)
}

func (d direct) PlanRetention(ctx context.Context, in *nodev1.PlanRetentionRequest, _ ...grpc.CallOption) (*nodev1.PlanRetentionResponse, error) {
	return call(ctx, in, d.server.PlanRetention)
}

func (d direct) ApproveRetention(ctx context.Context, in *nodev1.ApproveRetentionRequest, _ ...grpc.CallOption) (*nodev1.ApproveRetentionResponse, error) {
	return call(ctx, in, d.server.ApproveRetention)
}

func (d direct) UndoRetention(ctx context.Context, in *nodev1.UndoRetentionRequest, _ ...grpc.CallOption) (*nodev1.UndoRetentionResponse, error) {
	return call(ctx, in, d.server.UndoRetention)
}

func (d direct) ControlCompaction(ctx context.Context, in *nodev1.ControlCompactionRequest, _ ...grpc.CallOption) (*nodev1.ControlCompactionResponse, error) {
	return call(ctx, in, d.server.ControlCompaction)
}

func (d direct) DeleteTenant(ctx context.Context, in *nodev1.DeleteTenantRequest, _ ...grpc.CallOption) (*nodev1.DeleteTenantResponse, error) {
	return call(ctx, in, d.server.DeleteTenant)
}

func (d direct) Pin(ctx context.Context, in *nodev1.PinRequest, _ ...grpc.CallOption) (*nodev1.PinResponse, error) {
	return call(ctx, in, d.server.Pin)
}

func (d direct) ReadTable(ctx context.Context, in *nodev1.ReadTableRequest, _ ...grpc.CallOption) (*nodev1.ReadTableResponse, error) {
	return call(ctx, in, d.server.ReadTable)
}

func (d direct) RestoreGroup(ctx context.Context, in *nodev1.RestoreGroupRequest, _ ...grpc.CallOption) (*nodev1.RestoreGroupResponse, error) {
	return call(ctx, in, d.server.RestoreGroup)
}

func (d direct) Retire(ctx context.Context, in *nodev1.RetireRequest, _ ...grpc.CallOption) (*nodev1.RetireResponse, error) {
	return call(ctx, in, d.server.Retire)
}

func (d direct) DigestReplica(ctx context.Context, in *nodev1.DigestReplicaRequest, _ ...grpc.CallOption) (*nodev1.DigestReplicaResponse, error) {
	return call(ctx, in, d.server.DigestReplica)
}

func (d direct) ForgetBlocks(ctx context.Context, in *nodev1.RemoveBlocksRequest, _ ...grpc.CallOption) (*nodev1.RemoveBlocksResponse, error) {
	return call(ctx, in, d.server.ForgetBlocks)
}

func (d direct) Hello(ctx context.Context, in *nodev1.HelloRequest, _ ...grpc.CallOption) (*nodev1.HelloResponse, error) {
	return call(ctx, in, d.server.Hello)
}

func (d direct) Found(ctx context.Context, in *nodev1.FoundRequest, _ ...grpc.CallOption) (*nodev1.FoundResponse, error) {
	return call(ctx, in, d.server.Found)
}

func (d direct) Join(ctx context.Context, in *nodev1.JoinRequest, _ ...grpc.CallOption) (*nodev1.JoinResponse, error) {
	return call(ctx, in, d.server.Join)
}

func (d direct) Heartbeat(ctx context.Context, in *nodev1.HeartbeatRequest, _ ...grpc.CallOption) (*nodev1.HeartbeatResponse, error) {
	return call(ctx, in, d.server.Heartbeat)
}

func (d direct) ClusterState(ctx context.Context, in *nodev1.ClusterStateRequest, _ ...grpc.CallOption) (*nodev1.ClusterStateResponse, error) {
	return call(ctx, in, d.server.ClusterState)
}

func (d direct) Operate(ctx context.Context, in *nodev1.OperateRequest, _ ...grpc.CallOption) (*nodev1.OperateResponse, error) {
	return call(ctx, in, d.server.Operate)
}

func (d direct) ChangeMembership(ctx context.Context, in *nodev1.ChangeMembershipRequest, _ ...grpc.CallOption) (*nodev1.ChangeMembershipResponse, error) {
	return call(ctx, in, d.server.ChangeMembership)
}

func (d direct) GroupMembership(ctx context.Context, in *nodev1.GroupMembershipRequest, _ ...grpc.CallOption) (*nodev1.GroupMembershipResponse, error) {
	return call(ctx, in, d.server.GroupMembership)
}

func (d direct) TransferLeader(ctx context.Context, in *nodev1.TransferLeaderRequest, _ ...grpc.CallOption) (*nodev1.TransferLeaderResponse, error) {
	return call(ctx, in, d.server.TransferLeader)
}

func (d direct) ReplaceRanges(ctx context.Context, in *nodev1.ReplaceRangesRequest, _ ...grpc.CallOption) (*nodev1.ReplaceRangesResponse, error) {
	return call(ctx, in, d.server.ReplaceRanges)
}

func (d direct) StepMove(ctx context.Context, in *nodev1.StepMoveRequest, _ ...grpc.CallOption) (*nodev1.StepMoveResponse, error) {
	return call(ctx, in, d.server.StepMove)
}

func (d direct) CopyRange(ctx context.Context, in *nodev1.CopyRangeRequest, _ ...grpc.CallOption) (*nodev1.CopyRangeResponse, error) {
	return call(ctx, in, d.server.CopyRange)
}

func (d direct) MeasureLoad(ctx context.Context, in *nodev1.MeasureLoadRequest, _ ...grpc.CallOption) (*nodev1.MeasureLoadResponse, error) {
	return call(ctx, in, d.server.MeasureLoad)
}

func (d direct) Activity(ctx context.Context, in *nodev1.ActivityRequest, _ ...grpc.CallOption) (*nodev1.ActivityResponse, error) {
	return call(ctx, in, d.server.Activity)
}

func (d direct) TenantSizes(ctx context.Context, in *nodev1.TenantSizesRequest, _ ...grpc.CallOption) (*nodev1.TenantSizesResponse, error) {
	return call(ctx, in, d.server.TenantSizes)
}

func (d direct) PlanRebalance(ctx context.Context, in *nodev1.PlanRebalanceRequest, _ ...grpc.CallOption) (*nodev1.PlanRebalanceResponse, error) {
	return call(ctx, in, d.server.PlanRebalance)
}

func (d direct) DigestMove(ctx context.Context, in *nodev1.DigestMoveRequest, _ ...grpc.CallOption) (*nodev1.DigestMoveResponse, error) {
	return call(ctx, in, d.server.DigestMove)
}

func (d direct) AcceptTransfers(ctx context.Context, in *nodev1.AcceptTransfersRequest, _ ...grpc.CallOption) (*nodev1.AcceptTransfersResponse, error) {
	return call(ctx, in, d.server.AcceptTransfers)
}

func (d direct) RemoveBlocks(ctx context.Context, in *nodev1.RemoveBlocksRequest, _ ...grpc.CallOption) (*nodev1.RemoveBlocksResponse, error) {
	return call(ctx, in, d.server.RemoveBlocks)
}

func (d direct) ImportTombstones(ctx context.Context, in *nodev1.ImportTombstonesRequest, _ ...grpc.CallOption) (*nodev1.ImportTombstonesResponse, error) {
	return call(ctx, in, d.server.ImportTombstones)
}

func (d direct) TransferStatus(ctx context.Context, in *nodev1.TransferStatusRequest, _ ...grpc.CallOption) (*nodev1.TransferStatusResponse, error) {
	return call(ctx, in, d.server.TransferStatus)
}

func (d direct) GetDLQStatus(ctx context.Context, in *nodev1.GetDLQStatusRequest, _ ...grpc.CallOption) (*nodev1.GetDLQStatusResponse, error) {
	return call(ctx, in, d.server.GetDLQStatus)
}

func (d direct) ListDLQ(ctx context.Context, in *nodev1.ListDLQRequest, _ ...grpc.CallOption) (*nodev1.ListDLQResponse, error) {
	return call(ctx, in, d.server.ListDLQ)
}

func (d direct) GetDLQEntry(ctx context.Context, in *nodev1.GetDLQEntryRequest, _ ...grpc.CallOption) (*nodev1.GetDLQEntryResponse, error) {
	return call(ctx, in, d.server.GetDLQEntry)
}

func (d direct) RetryDLQ(ctx context.Context, in *nodev1.RetryDLQRequest, _ ...grpc.CallOption) (*nodev1.RetryDLQResponse, error) {
	return call(ctx, in, d.server.RetryDLQ)
}

func (d direct) PurgeDLQ(ctx context.Context, in *nodev1.PurgeDLQRequest, _ ...grpc.CallOption) (*nodev1.PurgeDLQResponse, error) {
	return call(ctx, in, d.server.PurgeDLQ)
}

func (d direct) SweepDLQ(ctx context.Context, in *nodev1.SweepDLQRequest, _ ...grpc.CallOption) (*nodev1.SweepDLQResponse, error) {
	return call(ctx, in, d.server.SweepDLQ)
}

func (d direct) PlacementSamples(ctx context.Context, in *nodev1.PlacementSamplesRequest, _ ...grpc.CallOption) (*nodev1.PlacementSamplesResponse, error) {
	return call(ctx, in, d.server.PlacementSamples)
}

func (d direct) DescribePlacement(ctx context.Context, in *nodev1.DescribePlacementRequest, _ ...grpc.CallOption) (*nodev1.DescribePlacementResponse, error) {
	return call(ctx, in, d.server.DescribePlacement)
}

// WatchMap runs the server's method on a goroutine that ends with the context.
func (d direct) WatchMap(ctx context.Context, in *nodev1.WatchMapRequest, _ ...grpc.CallOption) (grpc.ServerStreamingClient[clusterv1.MapUpdate], error) {
	w := &directWatch{ctx: ctx, updates: make(chan *clusterv1.MapUpdate), ended: make(chan struct{})}
	go func() {
		w.err = io.EOF
		if err := d.server.WatchMap(in, directWatchServer{directWatch: w}); err != nil {
			w.err = AsStatus(err).Err()
		}
		close(w.ended)
	}()
	return directWatchClient{directWatch: w}, nil
}

// directWatch is an in-process stream of map updates. It has no buffer, so the server blocks until the client receives.
type directWatch struct {
	ctx     context.Context
	updates chan *clusterv1.MapUpdate
	// ended is closed after err is set.
	ended chan struct{}
	err   error
}

type directWatchServer struct {
	*directWatch
	grpc.ServerStream
}

func (s directWatchServer) Context() context.Context     { return s.ctx }
func (s directWatchServer) SetHeader(metadata.MD) error  { return nil }
func (s directWatchServer) SendHeader(metadata.MD) error { return nil }
func (s directWatchServer) SetTrailer(metadata.MD)       {}

func (s directWatchServer) Send(update *clusterv1.MapUpdate) error {
	select {
	case s.updates <- update:
		return nil
	case <-s.ctx.Done():
		return s.ctx.Err()
	}
}

type directWatchClient struct {
	*directWatch
	grpc.ClientStream
}

func (c directWatchClient) Context() context.Context { return c.ctx }

func (c directWatchClient) Recv() (*clusterv1.MapUpdate, error) {
	select {
	case update := <-c.updates:
		return update, nil
	case <-c.ended:
		return nil, c.err
	case <-c.ctx.Done():
		return nil, AsStatus(c.ctx.Err()).Err()
	}
}

func call[Q, A any](ctx context.Context, in Q, method func(context.Context, Q) (A, error)) (A, error) {
	out, err := method(ctx, in)
	if err == nil {
		return out, nil
	}
	var none A
	return none, AsStatus(err).Err()
}
