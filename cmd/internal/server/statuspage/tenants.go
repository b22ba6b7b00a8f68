package statuspage

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/internal/partial"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const tenantsPerPage, servicesPerPage = 50, 50

type tenantListView struct {
	// Counted is when the tenants' sizes were last counted. It is zero while the first count runs.
	Counted               time.Time
	Tenants               int
	Blocks, ObjectBytes   uint64
	Largest, Fastest      uint64
	ByGrowth              bool
	Rows                  []*nodev1.TenantSize
	Page, Pages           int
	Previous, Next        string
	SizeLink, GrowingLink string
	// Load is set if the page lists the heaviest tenants instead of the sizes.
	Load *nodev1.TenantLoads

	layout *clusterv1.RangeMap
}

// GroupsOf names the groups that own a tenant's blocks.
func (v tenantListView) GroupsOf(tenant string) string {
	groups, isolated := v.layout.GroupsOf(tenant)
	text := strings.Trim(fmt.Sprint(groups), "[]")
	if isolated {
		text += " (its own)"
	}
	return text
}

func (p *Pages) tenantList(ctx context.Context, f *frame) tenantListView {
	v := tenantListView{ByGrowth: f.Param("order") == "growth", Page: 1}
	link := func(order string, page int) string {
		return "tenants?" + url.Values{"search": {f.Param("search")}, "order": {order}, "page": {strconv.Itoa(page)}}.Encode()
	}
	v.SizeLink, v.GrowingLink = link("size", 1), link("growth", 1)
	if f.Param("order") == "load" {
		response, err := p.admin.GetActivity(ctx, &nodev1.ActivityRequest{Tenants: tenantsPerPage})
		f.failed("The load of the tenants is not known", err)
		for _, node := range response.GetNodes() {
			if node.GetError() != "" {
				f.Errors = append(f.Errors, "The load on node "+node.GetNodeId()+" is missing.")
			}
		}
		v.Load = cmp.Or(response.GetTenants(), &nodev1.TenantLoads{})
		return v
	}
	c := p.inventory.get(countFresh, restFactor)
	if c == nil {
		f.Refresh = 1
		return v
	}
	f.Errors = append(f.Errors, c.errors...)
	v.Counted, v.Tenants, v.Blocks, v.ObjectBytes, v.Largest, v.Fastest = c.at, len(c.bySize), c.blocks, c.objectSize, c.largest, c.fastest
	v.layout = c.layout
	matches := c.bySize
	if v.ByGrowth {
		matches = c.byGrowth
	}
	if search := strings.ToLower(strings.TrimSpace(f.Param("search"))); search != "" {
		matches = slices.DeleteFunc(slices.Clone(matches), func(size *nodev1.TenantSize) bool {
			return !strings.Contains(strings.ToLower(size.GetTenant()), search)
		})
	}
	v.Pages = max(1, (len(matches)+tenantsPerPage-1)/tenantsPerPage)
	page, _ := strconv.Atoi(f.Param("page")) // Anything but a number is the first page.
	v.Page = min(max(page, 1), v.Pages)
	v.Rows = matches[(v.Page-1)*tenantsPerPage : min(v.Page*tenantsPerPage, len(matches))]
	if v.Page > 1 {
		v.Previous = link(f.Param("order"), v.Page-1)
	}
	if v.Page < v.Pages {
		v.Next = link(f.Param("order"), v.Page+1)
	}
	return v
}

type tenantView struct {
	Name   string
	Stats  *metastorev1.TenantStats
	Total  *nodev1.TenantSize
	Groups []tenantGroup
	Limits []limit
	// Services has the largest services. MoreServices is set if there are others.
	Services     []*nodev1.TenantSize
	MoreServices bool
	Deletions    []*nodev1.ServiceDeletion
}

type tenantGroup struct {
	*groupView
	Size *nodev1.TenantSize
}

type limit struct{ Name, Value, From string }

// tenantParam returns a parameter that names a tenant. If it is invalid, tenantParam records an error and returns "".
func (f *frame) tenantParam(name string) string {
	tenant := f.Param(name)
	if tenant == "" || !utf8.ValidString(tenant) {
		f.badRequest("Specify a tenant name in valid UTF-8. The Tenants page lists all tenants.")
		return ""
	}
	return tenant
}

func (p *Pages) tenant(ctx context.Context, f *frame) tenantView {
	v := tenantView{Name: f.tenantParam("name")}
	if v.Name == "" {
		return v
	}
	stats := call(partial.Refuse(ctx), p.tenants.GetTenant, &metastorev1.GetTenantRequest{TenantId: v.Name})
	deletions := call(ctx, p.admin.ListServiceDeletions, &adminv1.ListServiceDeletionsRequest{Tenant: v.Name})
	status, err := p.admin.Status(ctx, &adminv1.StatusRequest{})
	if f.failed("The tenant cannot be shown", err) {
		return v
	}
	// Counting the services reads every block, so it may time out for a tenant whose totals can still be shown.
	sizes, services := usage.Count{Admin: p.admin, Tenant: v.Name}, usage.Count{Admin: p.admin, Tenant: v.Name, By: nodev1.Breakdown_BREAKDOWN_SERVICE}
	servicesFailed := make(chan error, 1)
	go func() { servicesFailed <- cmp.Or(services.Read(ctx, status.GetMap().GetRanges())...) }()
	if !f.failed("The tenant's size is not known", cmp.Or(sizes.Read(ctx, status.GetMap().GetRanges())...)) {
		v.Total = &sizes.Total
	}
	for _, group := range groupsOf(status) {
		if size := sizes.Groups[group.ID]; size != nil {
			v.Groups, v.Limits = append(v.Groups, tenantGroup{group, size}), limitsOf(sizes.Limits)
		}
	}
	if text := sizeLimit(sizes.Of(v.Name)); text != "" {
		v.Limits = append(v.Limits, limit{"Stored bytes", text, "overrides file, or the nodes' settings"})
	}
	if err := <-servicesFailed; v.Total != nil && !f.failed("The tenant's services are not known", err) {
		if services.Truncated() {
			f.Errors = append(f.Errors, "The tenant has too many services for this page, so their sizes may be too low.")
		}
		all := services.Sorted((*nodev1.TenantSize).GetObjectBytes)
		v.Services, v.MoreServices = all[:min(len(all), servicesPerPage)], len(all) > servicesPerPage
	}
	response, err := stats()
	f.failed("The time range of the tenant's data is not known", err)
	v.Stats = response.GetStats()
	deleted, err := deletions()
	f.failed("The tenant's deleted services are not known", err)
	v.Deletions = deleted.GetDeletions()
	return v
}

func limitsOf(l *nodev1.TenantLimits) []limit {
	const own, shared = "overrides file", "the nodes' settings"
	retention := limit{"Retention", "for ever", shared}
	if l.GetRetention() > 0 {
		retention.Value = span(time.Duration(l.GetRetention()))
	}
	if l.GetOwnRetention() {
		retention.From = own
	}
	if l.GetRetentionError() != "" {
		retention.Value, retention.From = "nothing expires: "+l.GetRetentionError(), own
	}
	readLimit := func(name string, set bool, value string) limit {
		if set {
			return limit{name, value, own}
		}
		return limit{name, "same as for all tenants", shared}
	}
	return []limit{
		retention,
		readLimit("Concurrent queries per group", l.MaxReads != nil, output.Thousands(l.GetMaxReads())),
		readLimit("Size of a group's response", l.MaxAnswerBytes != nil, output.Size(l.GetMaxAnswerBytes())),
		readLimit("Duration of a query in a group", l.QueryTimeout != nil, time.Duration(l.GetQueryTimeout()).String()),
	}
}
