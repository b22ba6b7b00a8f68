package router

import (
	"context"
	"time"

	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// build runs a read whose response may be large. If the read lacks memory, it waits and runs again; see wirecodec.Share.Build. The wait happens outside any
// call to a node, so it neither triggers a hedge nor makes a replica look slow. The timeout covers all runs and waits.
func (r *Router) build(
	ctx context.Context, call fanout.Call, tenant string, timeout time.Duration, read func(context.Context, fanout.Call, time.Duration) error,
) error {
	deadline := time.Now().Add(timeout)
	err := wirecodec.ShareOf(ctx).Build(ctx, tenant, deadline, func(ctx context.Context, nodesWait bool) error {
		if nodesWait {
			return read(ctx, call.Queued(), time.Until(deadline))
		}
		return read(ctx, call, time.Until(deadline))
	})
	if wirecodec.IsNoMemory(err) {
		r.fanout.CountOverload(call.Name)
		return fanout.Overloaded(err)
	}
	return err
}
