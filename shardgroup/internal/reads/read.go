package reads

import (
	"context"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/turns"
	"github.com/skerrydb/skerry/statemachine"
)

// reading is what every read of data names.
type reading struct {
	group  uint64
	ranges []*clusterv1.RangeRef
	// Who it counts for; several tenants count as the first.
	who readKind
	// Of a query, which counts as load of its ranges; else nil.
	effort *load.Effort
}

// read runs a query on a group within the node's limits and returns its answer,
// or a status error. The query gets the read's turn as its context. It should await its turn
// now and then, and report how its answer grows.
func read[T any](ctx context.Context, r *Reads, what reading, query func(context.Context, growth) statemachine.Query) (T, error) {
	began := time.Now()
	answer, err := r.read(ctx, what, query)
	if err != nil {
		var none T
		return none, fault.ToStatus(err, what.group)
	}
	if what.who.asks() {
		r.options.Brake.Took(load.Query, began, time.Now())
	}
	return answer.(T), nil
}

func (r *Reads) read(ctx context.Context, what reading, query func(context.Context, growth) statemachine.Query) (any, error) {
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
	// The round comes before the first turn: reads that wait for theirs share it.
	ready, err := g.Await(ctx)
	if err != nil {
		return nil, err
	}
	return l.within(ctx, what.who, func(ctx context.Context, grown growth) (any, error) {
		answer, err := g.Lookup(ctx, ready, query(ctx, grown))
		if turn, timed := ctx.(*turns.Read); timed && what.effort != nil {
			r.options.Meter.Read(what.ranges, what.effort, turn.Spent())
		}
		return answer, err
	})
}
