package reads

import (
	"cmp"
	"context"
	"math/bits"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/selector"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/turns"
	"github.com/skerrydb/skerry/statemachine"
)

func (r *Reads) GetBlocks(ctx context.Context, request *nodev1.GetBlocksRequest) (*nodev1.GetBlocksResponse, error) {
	ids := make([]ulid.ULID, len(request.GetIds()))
	for i, text := range request.GetIds() {
		id, err := metastorev1.ParseID(text)
		if err != nil {
			return nil, fault.ToStatus(err, request.GetGroupId())
		}
		ids[i] = id
	}
	what := reading{group: request.GetGroupId(), ranges: []*clusterv1.RangeRef{request.GetRange()}, who: readKind{request.GetTenant(), getBlocks}}
	blocks, err := read[[][]byte](ctx, r, what, func(ctx context.Context, grown growth) statemachine.Query {
		return statemachine.GetBlocks{
			Context: ctx, Range: request.GetRange(), Tenant: request.GetTenant(), Shard: request.GetShard(),
			IDs: ids, MaxBytes: answerBytes(request.GetMaxBytes()), Grown: grown,
		}
	})
	return &nodev1.GetBlocksResponse{Blocks: blocks}, err
}

func (r *Reads) QueryBlocks(ctx context.Context, request *nodev1.QueryRequest) (*nodev1.QueryBlocksResponse, error) {
	query, err := blockQuery(request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	if selector.AsksForIndexes(query.Matchers) {
		query.Service = request.GetService()
	}
	what := readingOf(request, queryBlocks)
	answer, err := read[*nodev1.QueryBlocksResponse](ctx, r, what, func(ctx context.Context, grown growth) statemachine.Query {
		query.Context, query.Grown, query.Worked = ctx, grown, what.effort.Add
		return statemachine.QueryBlocks(query)
	})
	r.queried(request.GetGroupId(), answer.GetCost())
	return answer, err
}

func (r *Reads) QueryLabels(ctx context.Context, request *nodev1.QueryRequest) (*nodev1.QueryLabelsResponse, error) {
	query, err := blockQuery(request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	what := readingOf(request, queryLabels)
	answer, err := read[*nodev1.QueryLabelsResponse](ctx, r, what, func(ctx context.Context, grown growth) statemachine.Query {
		query.Context, query.Grown, query.Worked = ctx, grown, what.effort.Add
		return statemachine.QueryLabels(query)
	})
	r.queried(request.GetGroupId(), answer.GetCost())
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
	like := turns.Likeness{Group: request.GetGroupId(), Kind: kind, Span: bits.Len64(uint64(request.GetEndTime() - request.GetStartTime()))}
	what := reading{request.GetGroupId(), request.GetRanges(), readKind{kind: kind}, &load.Effort{}, like}
	if tenants := request.GetTenants(); len(tenants) > 0 {
		what.who.tenant = tenants[0]
	}
	return what
}

// queried records the cost of a query. The cost is nil if the query failed.
func (r *Reads) queried(group uint64, cost *nodev1.QueryCost) {
	if g, err := r.options.Groups.Replica(group); err == nil {
		g.Queried(cost)
	}
}

// MaxAnswerBytes limits the size of every response, even if the caller allows more.
const MaxAnswerBytes = 100 << 20

func answerBytes(allowed uint64) uint64 {
	return min(cmp.Or(allowed, MaxAnswerBytes), MaxAnswerBytes)
}

func (r *Reads) ListTenants(ctx context.Context, request *nodev1.ListTenantsRequest) (*nodev1.ListTenantsResponse, error) {
	what := reading{group: request.GetGroupId(), ranges: request.GetRanges(), who: readKind{kind: "tenants"}}
	tenants, err := read[[]string](ctx, r, what, func(ctx context.Context, _ growth) statemachine.Query {
		return statemachine.ListTenants{Context: ctx, Ranges: request.GetRanges()}
	})
	return &nodev1.ListTenantsResponse{Tenants: tenants}, err
}

func (r *Reads) TenantStats(ctx context.Context, request *nodev1.TenantStatsRequest) (*nodev1.TenantStatsResponse, error) {
	what := reading{group: request.GetGroupId(), ranges: request.GetRanges(), who: readKind{request.GetTenant(), "tenants"}}
	return read[*nodev1.TenantStatsResponse](ctx, r, what, func(ctx context.Context, _ growth) statemachine.Query {
		return statemachine.TenantStats{Context: ctx, Ranges: request.GetRanges(), Tenant: request.GetTenant()}
	})
}
