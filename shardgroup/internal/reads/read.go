package reads

import (
	"context"
	"errors"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/turns"
	"github.com/skerrydb/skerry/statemachine"
)

// reading describes a read of data: its group, ranges and tenant.
type reading struct {
	group  uint64
	ranges []*clusterv1.RangeRef
	// who names the tenant and the kind of query to which the read is charged. A read for several tenants is charged to the first of them.
	who readKind
	// effort collects the work of a client query, which counts as load on its ranges. It is nil for other reads.
	effort *load.Effort
	like   turns.Likeness
}

// read runs a query on a group within the node's limits, and returns its result or a status error. The query's context is a
// turns.Read. The query should call AwaitTurn regularly, and report the growth of its response.
func read[T any](ctx context.Context, r *Reads, what reading, query func(context.Context, growth) statemachine.Query) (T, error) {
	began := time.Now()
	answer, err := r.read(ctx, what, query)
	if err != nil {
		var none T
		return none, fault.ToStatus(err, what.group)
	}
	if what.who.isQuery() {
		r.options.Brake.Took(load.Query, began, time.Now())
	}
	return answer.(T), nil
}

func (r *Reads) read(ctx context.Context, what reading, query func(context.Context, growth) statemachine.Query) (answer any, err error) {
	var spent time.Duration
	defer func() { r.charge(what, spent, answer, err) }()
	if err := groups.CheckRanges(what.ranges); err != nil {
		return nil, err
	}
	g, err := r.options.Groups.Replica(what.group)
	if err != nil {
		return nil, err
	}
	l := r.limits
	if err := l.enter(what.who, what.group); err != nil {
		return nil, err
	}
	defer l.leave(what.who, what.group)
	// Do the ReadIndex round before waiting for a CPU slot, so that queued reads can share the round.
	ready, err := g.AwaitAcknowledged(ctx)
	if err != nil {
		return nil, err
	}
	return l.within(ctx, what.who, what.like, func(ctx context.Context, grown growth) (any, error) {
		answer, err := g.Lookup(ctx, ready, query(ctx, grown))
		if turn, timed := ctx.(*turns.Read); timed && what.effort != nil {
			spent = turn.Spent()
			r.options.Meter.Read(what.ranges, what.effort, spent)
		}
		return answer, err
	})
}

// charge counts a part of a client's query towards its tenant's load.
func (r *Reads) charge(what reading, spent time.Duration, answer any, err error) {
	if what.effort == nil || what.who.tenant == "" {
		return
	}
	load := &nodev1.TenantLoad{QuerySeconds: spent.Seconds()}
	for _, limit := range []error{fault.ErrOverloaded, fault.ErrTooSlow, statemachine.ErrTooLarge, wirecodec.ErrNoMemory} {
		if errors.Is(err, limit) {
			load.Refused = 1
		}
	}
	if response, ok := answer.(interface{ GetCost() *nodev1.QueryCost }); ok && err == nil {
		load.QueryBytes = response.GetCost().GetBytesReturned()
		// Of all the groups that a query reads, only one has the tenant's first point.
		first, _ := clusterv1.TenantSpan(what.who.tenant)
		for _, ref := range what.ranges {
			if ref.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT && ref.Contains(first) {
				load.Queries = 1
			}
		}
	}
	r.options.Meter.Tenants.Read(time.Now(), what.who.tenant, load)
}
