package tenantinfo

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/internal/partial"
	"github.com/skerrydb/skerry/internal/spelling"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
)

// namesMax limits the tenants, and the matchers, of a query that Unmatched looks at. Each costs further calls.
const namesMax = 5

// Unmatched says why a query has found nothing, or nothing of some tenants, and when the tenants have data. found says
// whether the query had a result. A fact that cannot be read is left out, because the query itself has succeeded.
func Unmatched(
	ctx context.Context, conn grpc.ClientConnInterface, query *metastorev1.QueryMetadataRequest, found bool,
) (notes []string) {
	if found && len(query.TenantId) == 1 {
		return nil
	}
	var ranges, deletions []string
	for _, tenant := range query.TenantId[:min(len(query.TenantId), namesMax)] {
		// Identify waits for every node, so a tenant that has data is spared it.
		response, err := metastorev1.NewTenantServiceClient(conn).GetTenant(partial.Refuse(ctx), &metastorev1.GetTenantRequest{TenantId: tenant})
		if stats := response.GetStats(); stats.GetDataIngested() {
			ranges = append(ranges, fmt.Sprintf("tenant %q has data %s", tenant, timeRange(stats)))
		} else if err == nil {
			notes = append(notes, Identify(ctx, conn, tenant).Summary())
		}
		if service := selector.Service(query.Query); service != "" && !found {
			deletions = append(deletions, deletionsOf(ctx, conn, tenant, service)...)
		}
	}
	if found || len(notes) == len(query.TenantId) {
		return append(notes, deletions...)
	}
	return slices.Concat(notes, whyEmpty(ctx, conn, query, deletions), ranges)
}

// deletionsOf describes each deletion of a tenant's service.
func deletionsOf(ctx context.Context, conn grpc.ClientConnInterface, tenant, service string) (notes []string) {
	request := &adminv1.ListServiceDeletionsRequest{Tenant: tenant}
	response, _ := adminv1.NewAdminServiceClient(conn).ListServiceDeletions(ctx, request)
	for _, d := range response.GetDeletions() {
		if d.Service == service {
			notes = append(notes, fmt.Sprintf("service %q of tenant %q was deleted at %s%s",
				service, tenant, moment(int64(d.Until)), d.Window().Describe(", for the time from %s to %s")))
		}
	}
	return notes
}

// whyEmpty blames an empty result on the time range, on single matchers, or on their combination. It names the
// deletions of the query's service only if that has no data in the range.
func whyEmpty(
	ctx context.Context, conn grpc.ClientConnInterface, query *metastorev1.QueryMetadataRequest, deletions []string,
) (notes []string) {
	empty := append(deletions, "there is no data in this time range")
	matchers, _ := selector.Parse(query.Query) // The server has accepted the selector.
	if len(matchers) == 0 {
		return empty
	}
	client := metastorev1.NewMetadataQueryServiceClient(conn)
	for _, m := range matchers[:min(len(matchers), namesMax)] {
		response, err := client.QueryMetadataLabels(ctx, &metastorev1.QueryMetadataLabelsRequest{
			TenantId: query.TenantId, StartTime: query.StartTime, EndTime: query.EndTime, Query: "{}", Labels: []string{m.Name},
		})
		if err != nil {
			return notes
		}
		if len(response.GetLabels()) == 0 {
			return empty
		}
		var values []string
		for _, set := range response.GetLabels() {
			for _, pair := range set.GetLabels() {
				values = append(values, pair.GetValue())
			}
		}
		if selector.NeedsPresence(m) && !slices.ContainsFunc(values, m.Matches) {
			if len(deletions) > 0 && m.Name == selector.ServiceLabel {
				notes, values = append(notes, deletions...), nil // The name is spelled correctly.
			}
			notes = append(notes, fmt.Sprintf("no data in this time range has %s%s", m, nearest(spelling.Similar(m.Value, values))))
		}
	}
	if len(notes) == 0 {
		return []string{"this time range has data, but none that satisfies all matchers at once"}
	}
	return notes
}
