package shardgroup

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/proto/selector"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// service is the node API over the node's groups.
type service struct {
	// Every call is there, or the build fails.
	nodev1.UnsafeNodeServiceServer
	node *Node
}

// Service returns the node's API. Requests are not kept after a call returns,
// except that a proposal whose caller left may still hold its block.
func (n *Node) Service() nodev1.NodeServiceServer { return service{node: n} }

func (s service) AddBlock(ctx context.Context, request *nodev1.AddBlockRequest) (*nodev1.AddBlockResponse, error) {
	block, err := checkAddBlock(request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return s.AddCheckedBlock(ctx, request, block)
}

// AddCheckedBlock is AddBlock for a router in the same process, which has decoded and
// checked the block of the request as AddBlock would: it is valid and within limits.
func (s service) AddCheckedBlock(ctx context.Context, request *nodev1.AddBlockRequest, block *metastorev1.BlockMeta) (*nodev1.AddBlockResponse, error) {
	began := time.Now()
	added, err := s.node.proposeBlock(ctx, request, s.node.adaptive.counting(block))
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	s.node.meter.Added(block.TenantName(), block.GetShard(), 1, len(request.GetBlock()))
	if request.GetFromClient() {
		s.node.served()
		s.node.brake.Took(load.Add, began, time.Now())
	}
	return &nodev1.AddBlockResponse{Added: added}, nil
}

// proposeBlock adds a block that was checked, and reports whether it is new. What
// was applied is told, see ProposeAnd.
func (n *Node) proposeBlock(ctx context.Context, request *nodev1.AddBlockRequest, applied func(*raftlogv1.Result)) (bool, error) {
	if err := n.disk.roomForBlocks(); err != nil {
		return false, err
	}
	group, err := service{node: n}.dataGroup(request.GetGroupId())
	if err != nil {
		return false, err
	}
	kind := raftlogv1.Kind_KIND_ADD_BLOCK
	if request.GetRange().GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT && n.cluster.Supports(clusterv1.FeatureReplacedBlocks) {
		kind = raftlogv1.Kind_KIND_ADD_TENANT_BLOCK
	}
	result, err := group.ProposeAnd(ctx, &raftlogv1.Command{
		Kind: kind, RequestId: request.GetRequestId(),
		Range: request.GetRange(), Payload: request.GetBlock(),
	}, applied)
	if err != nil {
		return false, err
	}
	switch result.GetStatus() {
	case raftlogv1.Result_STATUS_OK:
		return true, nil
	case raftlogv1.Result_STATUS_ALREADY:
		return false, nil
	case raftlogv1.Result_STATUS_INVALID:
		return false, fmt.Errorf("%w: %s", fault.ErrBadRequest, result.GetMessage())
	case raftlogv1.Result_STATUS_ROUTE:
		return false, &statemachine.RouteRefusal{Detail: result.GetRoute()}
	case raftlogv1.Result_STATUS_STALE_LEADER:
		return false, fmt.Errorf("%w: %s", fault.ErrNotReady, result.GetMessage())
	default:
		return false, fmt.Errorf("%w: %s: %s", fault.ErrRefused, result.GetStatus(), result.GetMessage())
	}
}

// checkAddBlock refuses what would only be refused after it was replicated, and
// what is too large to be replicated. Nothing but this bounds the log.
func checkAddBlock(request *nodev1.AddBlockRequest) (*metastorev1.BlockMeta, error) {
	if len(request.GetBlock()) > metastorev1.MaxBlockBytes {
		return nil, fmt.Errorf("%w: the block's metadata has %d bytes, at most %d are allowed", fault.ErrBadRequest, len(request.GetBlock()), metastorev1.MaxBlockBytes)
	}
	if len(request.GetRequestId()) != raft.RequestIDBytes {
		return nil, fmt.Errorf("%w: the request id has %d bytes, want %d", fault.ErrBadRequest, len(request.GetRequestId()), raft.RequestIDBytes)
	}
	if !request.GetRange().Valid() {
		return nil, fmt.Errorf("%w: no valid range", fault.ErrBadRequest)
	}
	block, err := metastorev1.DecodeBlock(request.GetBlock())
	if err != nil {
		return nil, fmt.Errorf("%w: not a block's metadata: %w", fault.ErrBadRequest, err)
	}
	if err := metastorev1.ValidateBlock(block); err != nil {
		return nil, err
	}
	return block, metastorev1.CheckLimits(block)
}

func (s service) GetBlocks(ctx context.Context, request *nodev1.GetBlocksRequest) (*nodev1.GetBlocksResponse, error) {
	ids := make([]ulid.ULID, len(request.GetIds()))
	for i, text := range request.GetIds() {
		id, err := metastorev1.ParseID(text)
		if err != nil {
			return nil, fault.ToStatus(err, request.GetGroupId())
		}
		ids[i] = id
	}
	what := reading{request.GetGroupId(), []*clusterv1.RangeRef{request.GetRange()}, readKind{request.GetTenant(), "metadata"}, nil}
	blocks, err := read[[][]byte](ctx, s, what, func(ctx context.Context, grown growth) statemachine.Query {
		return statemachine.GetBlocks{
			Context: ctx, Range: request.GetRange(), Tenant: request.GetTenant(), Shard: request.GetShard(),
			IDs: ids, MaxBytes: answerBytes(request.GetMaxBytes()), Grown: grown,
		}
	})
	return &nodev1.GetBlocksResponse{Blocks: blocks}, err
}

func (s service) QueryBlocks(ctx context.Context, request *nodev1.QueryRequest) (*nodev1.QueryBlocksResponse, error) {
	query, err := blockQuery(request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	what := readingOf(request, questionBlocks)
	answer, err := read[*nodev1.QueryBlocksResponse](ctx, s, what, func(ctx context.Context, grown growth) statemachine.Query {
		query.Context, query.Grown, query.Worked = ctx, grown, what.effort.Add
		return statemachine.QueryBlocks(query)
	})
	s.queried(request, answer.GetCost())
	return answer, err
}

func (s service) QueryLabels(ctx context.Context, request *nodev1.QueryRequest) (*nodev1.QueryLabelsResponse, error) {
	query, err := blockQuery(request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	what := readingOf(request, questionLabels)
	answer, err := read[*nodev1.QueryLabelsResponse](ctx, s, what, func(ctx context.Context, grown growth) statemachine.Query {
		query.Context, query.Grown, query.Worked = ctx, grown, what.effort.Add
		return statemachine.QueryLabels(query)
	})
	s.queried(request, answer.GetCost())
	return answer, err
}

func blockQuery(request *nodev1.QueryRequest) (statemachine.BlockQuery, error) {
	matchers, err := selector.Parse(request.GetSelector())
	return statemachine.BlockQuery{
		Ranges: request.GetRanges(), Tenants: request.GetTenants(),
		Start: request.GetStartTime(), End: request.GetEndTime(),
		Matchers: matchers, Labels: request.GetLabels(), MaxBytes: answerBytes(request.GetMaxBytes()),
	}, err
}

func readingOf(request *nodev1.QueryRequest, kind string) reading {
	what := reading{request.GetGroupId(), request.GetRanges(), readKind{kind: kind}, &load.Effort{}}
	if tenants := request.GetTenants(); len(tenants) > 0 {
		what.who.tenant = tenants[0]
	}
	return what
}

// queried counts what a query cost; nil if it failed.
func (s service) queried(request *nodev1.QueryRequest, cost *nodev1.QueryCost) {
	if g := s.node.host.Replica(request.GetGroupId()); g != nil {
		g.Queried(cost)
	}
}

// maxAnswerBytes bounds every answer, whatever the caller allows.
const maxAnswerBytes = 100 << 20

func answerBytes(allowed uint64) uint64 {
	if allowed == 0 {
		return maxAnswerBytes
	}
	return min(allowed, maxAnswerBytes)
}

func (s service) ListTenants(ctx context.Context, request *nodev1.ListTenantsRequest) (*nodev1.ListTenantsResponse, error) {
	tenants, err := read[[]string](ctx, s, reading{group: request.GetGroupId(), ranges: request.GetRanges(), who: readKind{kind: "tenants"}}, func(ctx context.Context, _ growth) statemachine.Query {
		return statemachine.ListTenants{Context: ctx, Ranges: request.GetRanges()}
	})
	return &nodev1.ListTenantsResponse{Tenants: tenants}, err
}

func (s service) TenantStats(ctx context.Context, request *nodev1.TenantStatsRequest) (*nodev1.TenantStatsResponse, error) {
	return read[*nodev1.TenantStatsResponse](ctx, s, reading{request.GetGroupId(), request.GetRanges(), readKind{request.GetTenant(), "tenants"}, nil}, func(ctx context.Context, _ growth) statemachine.Query {
		return statemachine.TenantStats{Context: ctx, Ranges: request.GetRanges(), Tenant: request.GetTenant()}
	})
}

func (s service) group(id uint64) (*raft.Replica, error) {
	if g := s.node.host.Replica(id); g != nil {
		return g, nil
	}
	if err := s.node.member.Stopped(id); err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("group %d: %w", id, fault.ErrNotHere)
}

// checkRanges demands spans that do not overlap: what lies in two would be
// answered twice.
func checkRanges(ranges []*clusterv1.RangeRef) error {
	sorted := slices.Clone(ranges)
	for _, ref := range sorted {
		if !ref.Valid() {
			return fmt.Errorf("%w: no valid range", fault.ErrBadRequest)
		}
	}
	slices.SortFunc(sorted, func(a, b *clusterv1.RangeRef) int {
		return cmp.Or(cmp.Compare(a.GetKeyspace(), b.GetKeyspace()), cmp.Compare(a.GetLo(), b.GetLo()))
	})
	for i := 1; i < len(sorted); i++ {
		if sorted[i-1].GetKeyspace() == sorted[i].GetKeyspace() && sorted[i-1].Contains(sorted[i].GetLo()) {
			return fmt.Errorf("%w: ranges overlap", fault.ErrBadRequest)
		}
	}
	return nil
}
