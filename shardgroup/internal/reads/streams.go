package reads

import (
	"context"
	"errors"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/turns"
	"github.com/skerrydb/skerry/shardgroup/overrides"
	"github.com/skerrydb/skerry/statemachine"
)

// These limit the response size and the work of each query in a QueryStreams call, and of the whole call. They are low because all queries wait for the last
// one. Work is counted in tested blocks, not in time, because a CPU quota may stall any query for a tenth of a second.
const (
	sharedQueryBytes, sharedCallBytes = 64 << 10, 1 << 20
	sharedQueryWork, sharedCallWork   = 16 << 10, 128 << 10
)

// queryStreams is the read kind of a QueryStreams call, which several queries share. Its time is charged to their tenants.
const queryStreams = "streams"

// errAlone ends a query that exceeds its limits in a shared call. The router then sends that query separately.
var errAlone = errors.New("the query needs a call of its own")

// QueryStreams runs small queries after one read index round, on one snapshot. A query that is too large, or fails, gets an empty
// response. The router then sends it alone, where its tenant's limits apply and its error is reported.
func (r *Reads) QueryStreams(ctx context.Context, request *nodev1.QueryStreamsRequest) (*nodev1.QueryStreamsResponse, error) {
	queries, group := request.GetQueries(), request.GetGroupId()
	if len(queries) > nodev1.MaxStreamsQueries {
		return nil, fault.ToStatus(fmt.Errorf("%w: %d queries in a call, at most %d are allowed", fault.ErrBadRequest, len(queries), nodev1.MaxStreamsQueries), group)
	}
	what := reading{group: group, ranges: request.GetRanges(), who: readKind{kind: queryStreams}}
	return read[*nodev1.QueryStreamsResponse](ctx, r, what, func(ctx context.Context, grown growth) statemachine.Query {
		return statemachine.Together(func(lookup func(statemachine.Query) (any, error)) (any, error) {
			call := &sharedCall{Reads: r, request: request, turn: ctx.(*turns.Read), lookup: lookup}
			response := &nodev1.QueryStreamsResponse{Responses: make([]*nodev1.StreamsResponse, len(queries))}
			for i, query := range queries {
				one, err := call.run(query)
				if refusal := (*statemachine.RouteRefusal)(nil); errors.As(err, &refusal) || err != nil && ctx.Err() != nil {
					return nil, err
				}
				if response.Responses[i] = one; err != nil {
					response.Responses[i] = &nodev1.StreamsResponse{}
				} else if err := grown(call.bytes); err != nil {
					return nil, err
				}
			}
			return response, nil
		})
	})
}

// sharedCall is a QueryStreams call in progress, with what its queries have used so far.
type sharedCall struct {
	*Reads
	request     *nodev1.QueryStreamsRequest
	turn        *turns.Read
	lookup      func(statemachine.Query) (any, error)
	bytes, work uint64
}

func (c *sharedCall) run(q *nodev1.StreamsQuery) (*nodev1.StreamsResponse, error) {
	who := readingOf(q.GetQuery(), queryBlocks).who
	if q.GetForLabels() {
		who.kind = queryLabels
	}
	// A tenant with overridden read limits is not served here, because only a separate call can enforce them.
	if c.bytes >= sharedCallBytes || c.work >= sharedCallWork || c.limits.of(who).ReadLimits != (overrides.ReadLimits{}) {
		return nil, errAlone
	}
	query, err := blockQuery(q.GetQuery())
	if err != nil {
		return nil, err
	}
	if query.MaxBytes = sharedQueryBytes; len(c.request.GetRanges()) > 0 {
		query.Ranges = c.request.GetRanges()
	} else if err := groups.CheckRanges(query.Ranges); err != nil {
		return nil, err
	}
	effort, began, limited := &load.Effort{}, c.turn.Spent(), &boundedTurn{Read: c.turn}
	query.Context, query.Worked = limited, func(keyspace clusterv1.Keyspace, work uint64) {
		effort.Add(keyspace, work)
		limited.work, c.work = limited.work+work, c.work+work
	}
	asked := statemachine.Query(statemachine.QueryBlocks(query))
	if q.GetForLabels() {
		asked = statemachine.QueryLabels(query)
	}
	found, err := c.lookup(asked)
	c.limits.usage.took(who, c.turn.Spent()-began)
	if err != nil {
		return nil, err
	}
	c.charge(reading{ranges: query.Ranges, who: who, effort: effort}, c.turn.Spent()-began, found, nil)
	c.options.Meter.Read(query.Ranges, effort, c.turn.Spent()-began)
	response := &nodev1.StreamsResponse{}
	response.Blocks, _ = found.(*nodev1.QueryBlocksResponse)
	response.Labels, _ = found.(*nodev1.QueryLabelsResponse)
	c.queried(c.request.GetGroupId(), response.Cost())
	c.bytes += uint64(response.SizeVT())
	return response, nil
}

// boundedTurn is the context of one query in a shared call. It ends the query after too much work.
type boundedTurn struct {
	*turns.Read
	work uint64
}

func (b *boundedTurn) Value(key any) any {
	if key == (statemachine.SchedulerKey{}) {
		return statemachine.Scheduler(b)
	}
	return b.Read.Value(key)
}

// AwaitTurn charges a fixed amount of work for each call. Scans call it every few rows, so even those that report their work late are limited.
func (b *boundedTurn) AwaitTurn() error {
	if b.work += 64; b.work > sharedQueryWork {
		return errAlone
	}
	return b.Read.AwaitTurn()
}
