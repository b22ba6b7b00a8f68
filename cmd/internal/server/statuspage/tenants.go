package statuspage

import (
	"cmp"
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/skerrydb/skerry/cmd/internal/base/tenantinfo"
	"github.com/skerrydb/skerry/cmd/internal/server/monitor"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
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
	// WithoutData has the deleted and the configured tenants that a search has found. They follow the last page's rows.
	WithoutData map[string]tenantinfo.State
	// Load is set if the page lists the heaviest tenants instead of the sizes.
	Load *nodev1.TenantLoads

	layout *clusterv1.RangeMap
}

// GroupsOf names the groups that own a tenant's blocks.
func (v tenantListView) GroupsOf(tenant string) string {
	return tenantinfo.GroupsText(v.layout.GroupsOf(tenant))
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
	c := p.options.Monitor.Tenants()
	if c == nil {
		f.Refresh = 1
		return v
	}
	f.Errors = append(f.Errors, c.Errors...)
	v.Counted, v.Tenants, v.Blocks, v.ObjectBytes, v.Largest, v.Fastest = c.At, len(c.BySize), c.Blocks, c.ObjectSize, c.Largest, c.Fastest
	v.layout = c.Layout
	matches := c.BySize
	if v.ByGrowth {
		matches = c.ByGrowth
	}
	if search := strings.ToLower(strings.TrimSpace(f.Param("search"))); search != "" {
		if len(c.Errors) == 0 { // Otherwise a tenant that was not counted may have data.
			v.WithoutData = p.recordedTenants(ctx, f, search)
		}
		matches = slices.DeleteFunc(slices.Clone(matches), func(size *nodev1.TenantSize) bool {
			delete(v.WithoutData, size.GetTenant())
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

// recordedTenants searches the overrides files and the deletions for a text in lower case. It returns the state that
// each tenant has unless it has data.
func (p *Pages) recordedTenants(ctx context.Context, f *frame, search string) map[string]tenantinfo.State {
	states := map[string]tenantinfo.State{}
	note := func(tenant string, state tenantinfo.State) {
		if strings.Contains(strings.ToLower(tenant), search) {
			states[tenant] = state
		}
	}
	tombstones := monitor.Call(ctx, p.admin.ListTombstones, &adminv1.ListTombstonesRequest{Limit: 1})
	activity, err := p.admin.GetActivity(ctx, &nodev1.ActivityRequest{Tenant: search})
	f.failed("The overrides files cannot be searched", err)
	for _, node := range activity.GetNodes() {
		for _, tenant := range node.GetActivity().GetTenantSettings().GetSimilar() {
			note(tenant, tenantinfo.Configured)
		}
	}
	deletions, err := tombstones()
	f.failed("The deleted tenants cannot be searched", err)
	for _, group := range deletions.GetGroups() {
		for tenant := range group.GetList().GetDeletedTenants() {
			note(tenant, tenantinfo.Deleted)
		}
	}
	return states
}

type tenantView struct {
	*tenantinfo.Description
	GroupRows []tenantGroup
}

// NotCovered is the note below the deletions.
func (tenantView) NotCovered() string { return tenantinfo.NotCovered }

type tenantGroup struct {
	*groupView
	Size *nodev1.TenantSize
}

// checkTenant reports whether a parameter can name a tenant, and records an error if it cannot.
func (f *frame) checkTenant(name string) bool {
	valid := name != "" && utf8.ValidString(name)
	if !valid {
		f.badRequest("Specify a tenant name in valid UTF-8. The Tenants page lists all tenants.")
	}
	return valid
}

func (p *Pages) tenant(ctx context.Context, f *frame) *tenantView {
	name := f.params.Get("name")
	if !f.checkTenant(name) {
		return nil
	}
	v := &tenantView{Description: tenantinfo.Describe(ctx, p.options.Conn, name, servicesPerPage)}
	for _, missing := range v.Missing {
		f.failed(strings.ToUpper(missing.What[:1])+missing.What[1:], missing.Err)
	}
	for _, group := range groupsOf(v.Cluster) {
		if size := v.GroupSizes[group.ID]; size != nil {
			v.GroupRows = append(v.GroupRows, tenantGroup{group, size})
		}
	}
	return v
}
