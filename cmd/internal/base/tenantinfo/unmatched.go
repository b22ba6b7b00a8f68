package tenantinfo

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/internal/partial"
	"github.com/skerrydb/skerry/internal/spelling"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
)

// namesMax limits the tenants, and the matchers, of a query that Unmatched looks at. Each costs further calls.
const namesMax = 5

// Unmatched says which names of a query match nothing, and which known names are nearest. found says whether the query
// had a result. A name that cannot be checked is left out, because the query itself has succeeded.
func Unmatched(ctx context.Context, conn grpc.ClientConnInterface, query *metastorev1.QueryMetadataRequest, found bool) (notes []string) {
	if found && len(query.TenantId) == 1 {
		return nil
	}
	for _, tenant := range query.TenantId[:min(len(query.TenantId), namesMax)] {
		// Identify waits for every node, so a tenant that has data is spared it.
		response, err := metastorev1.NewTenantServiceClient(conn).GetTenant(partial.Refuse(ctx), &metastorev1.GetTenantRequest{TenantId: tenant})
		if err == nil && !response.GetStats().GetDataIngested() {
			notes = append(notes, Identify(ctx, conn, tenant).Summary())
		}
	}
	if found || len(notes) == len(query.TenantId) {
		return notes
	}
	matchers, _ := selector.Parse(query.Query) // The server has accepted the selector.
	for _, m := range matchers[:min(len(matchers), namesMax)] {
		if !selector.NeedsPresence(m) {
			continue
		}
		response, _ := metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadataLabels(ctx, &metastorev1.QueryMetadataLabelsRequest{
			TenantId: query.TenantId, StartTime: query.StartTime, EndTime: query.EndTime, Query: "{}", Labels: []string{m.Name},
		})
		var values []string
		for _, set := range response.GetLabels() {
			for _, pair := range set.GetLabels() {
				values = append(values, pair.GetValue())
			}
		}
		// Without any data in the time range, the name is not to blame.
		if len(response.GetLabels()) > 0 && !slices.ContainsFunc(values, m.Matches) {
			notes = append(notes, fmt.Sprintf("no data in this time range has %s%s", m, nearest(spelling.Similar(m.Value, values))))
		}
	}
	return notes
}
