package reads

import (
	"context"
	"fmt"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/statemachine"
)

// maxTenantStats limits the number of tenants in one call. Reading this many takes tens of milliseconds.
const maxTenantStats = 1000

func (r *Reads) ListTenantStats(ctx context.Context, request *nodev1.ListTenantStatsRequest) (*nodev1.ListTenantStatsResponse, error) {
	if n := len(request.GetTenants()); n > maxTenantStats {
		return nil, fault.ToStatus(fmt.Errorf("%w: the request has %d tenants, at most %d are allowed at a time",
			fault.ErrBadRequest, n, maxTenantStats), request.GetGroupId())
	}
	what := reading{group: request.GetGroupId(), ranges: request.GetRanges(), who: readKind{kind: "tenants"}}
	return read[*nodev1.ListTenantStatsResponse](ctx, r, what, func(ctx context.Context, _ growth) statemachine.Query {
		return statemachine.ListTenantStats{Context: ctx, Ranges: request.GetRanges(), Tenants: request.GetTenants()}
	})
}
