package reads

import (
	"context"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// ServiceDeletions returns what is left of a deleted tenant, and of its deleted services, in some ranges.
func (r *Reads) ServiceDeletions(
	ctx context.Context, request *nodev1.ListServiceDeletionsRequest, format uint32,
) (*nodev1.ListServiceDeletionsResponse, error) {
	what := reading{group: request.GetGroupId(), ranges: request.GetRanges(), who: readKind{kind: operations}}
	return read[*nodev1.ListServiceDeletionsResponse](ctx, r, what, func(ctx context.Context, _ growth) statemachine.Query {
		return statemachine.ServiceDeletions{
			Window:  raftlogv1.Window{From: request.GetFrom(), To: request.GetTo()},
			Context: ctx, Ranges: request.GetRanges(), Tenant: request.GetTenant(), Preview: request.GetPreview(), Format: format,
			PreviewTenant: request.GetPreviewTenant(),
		}
	})
}
