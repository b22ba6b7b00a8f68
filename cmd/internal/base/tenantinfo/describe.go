package tenantinfo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// datasetsMax is the number of datasets whose shards are looked at. It is the largest page of DescribePlacement.
const datasetsMax = 1000

// Description is all that is shown about a tenant. A fact that could not be read is zero, and is listed in Missing.
type Description struct {
	*Identity
	// Size has the size limit in force.
	Size *nodev1.TenantSize
	// Services has the largest services, and MoreServices counts the others.
	Services     []*nodev1.TenantSize
	MoreServices uint64
	// Groups own the tenant's blocks, or would get them.
	Groups   []uint64
	Isolated bool
	// Cluster and GroupSizes tell the leader and the part of each group.
	Cluster    *adminv1.StatusResponse
	GroupSizes map[uint64]*nodev1.TenantSize
	// Shards is nil if adaptive placement has no rule for the tenant.
	Shards *Shards
}

// Shards describes how Pyroscope's distributors spread a tenant's new data.
type Shards struct {
	// InUse is a lower bound if the tenant has more than datasetsMax services.
	InUse int `json:"in_use"`
	// Limit is 0 if the tenant may use all shards.
	Limit  uint64 `json:"limit"`
	Reason string `json:"reason,omitempty"`
}

// Describe collects the facts about a tenant, with up to the given number of services. It takes until the context ends at most.
func Describe(ctx context.Context, conn grpc.ClientConnInterface, name string, listed int) *Description {
	d, admin := &Description{}, adminv1.NewAdminServiceClient(conn)
	var calls sync.WaitGroup
	var servicesErr, shardsErr error
	calls.Go(func() { d.Identity = Identify(ctx, conn, name) })
	calls.Go(func() { d.Shards, shardsErr = shardsOf(ctx, admin, name) })
	// Counting the services reads every block, so it may time out for a tenant whose totals can still be shown.
	sizes := usage.Count{Admin: admin, Tenant: name}
	services := usage.Count{Admin: admin, Tenant: name, By: nodev1.Breakdown_BREAKDOWN_SERVICE}
	cluster, sizesErr := admin.Status(ctx, &adminv1.StatusRequest{})
	if sizesErr == nil {
		d.Groups, d.Isolated = cluster.GetMap().GroupsOf(name)
		calls.Go(func() { servicesErr = cmp.Or(services.Read(ctx, cluster.GetMap().GetRanges())...) })
		sizesErr = cmp.Or(sizes.Read(ctx, cluster.GetMap().GetRanges())...)
	}
	calls.Wait()
	d.failed("the tenant's shards are not known", shardsErr)
	if d.failed("the tenant's size is not known", sizesErr) {
		return d
	}
	d.Size, d.Cluster, d.GroupSizes = &sizes.Total, cluster, sizes.Groups
	d.Size.SizeLimit = uint64(d.Setting("skerry_max_stored_bytes").Number)
	if services.Truncated() {
		servicesErr = errors.New("there are too many: list them with skerry usage -by service")
	}
	if !d.failed("the tenant's services are not known", servicesErr) {
		all := services.Sorted((*nodev1.TenantSize).GetObjectBytes)
		d.Services, d.MoreServices = all[:min(len(all), listed)], uint64(max(0, len(all)-listed))
	}
	return d
}

func shardsOf(ctx context.Context, admin adminv1.AdminServiceClient, tenant string) (*Shards, error) {
	request := &adminv1.DescribePlacementRequest{Page: &nodev1.DescribePlacementRequest{Tenant: tenant, Limit: datasetsMax}}
	response, err := admin.DescribePlacement(ctx, request)
	if status.Code(err) == codes.FailedPrecondition {
		return nil, nil // Adaptive placement is off.
	}
	datasets := response.GetPage().GetDatasets()
	if len(datasets) == 0 {
		return nil, err
	}
	used := map[uint32]bool{}
	for _, dataset := range datasets {
		for _, shard := range dataset.GetShards() {
			used[shard.GetId()] = true
		}
	}
	return &Shards{len(used), datasets[0].GetRule().GetTenantShardLimit(), datasets[0].GetTenantReason()}, nil
}

// Fact is a line of a description.
type Fact struct{ Name, Text string }

// Facts returns the known facts that are not lists, for display.
func (d *Description) Facts() (facts []Fact) {
	add := func(known bool, name, format string, args ...any) {
		if known {
			facts = append(facts, Fact{name, fmt.Sprintf(format, args...)})
		}
	}
	add(d.State != "", "state", "%s%s", d.State.Meaning(), nearest(d.Similar))
	add(d.State == Active, "data", "%s", timeRange(d.Stats))
	add(d.Size != nil, "size", "%s in %s, excluding segments", output.Size(d.Size.GetObjectBytes()), output.Plural(d.Size.GetBlocks(), "block"))
	add(d.Size != nil, "growth", "%s in the last day", output.Size(d.Size.GetRecentBytes()))
	add(d.Size.GetSizeLimit() > 0, "size limit", "%s", usage.LimitText(d.Size))
	add(len(d.Groups) > 0, "groups", "%s", GroupsText(d.Groups, d.Isolated))
	if s := d.Shards; s != nil {
		allowed := "all"
		if s.Limit > 0 {
			allowed = output.Thousands(s.Limit)
		}
		add(true, "shards", "%d in use, %s", s.InUse, strings.TrimSuffix(allowed+" allowed, because "+s.Reason, ", because "))
	}
	for _, l := range d.Load.GetTenants() {
		add(true, "load", "in the last %s: CPU time %s, queries %s, returned %s, added blocks %s, refused %s",
			output.Span(time.Duration(d.Load.Window)), output.Roughly(time.Duration(l.CostSeconds*float64(time.Second))),
			output.Thousands(l.Queries), output.Size(l.QueryBytes), output.Thousands(l.Blocks), output.Thousands(l.Refused))
	}
	return facts
}

func timeRange(stats *metastorev1.TenantStats) string {
	return "from " + moment(stats.GetOldestProfileTime()) + " to " + moment(stats.GetNewestProfileTime())
}

func moment(millis int64) string { return time.UnixMilli(millis).UTC().Format(time.RFC3339) }

// GroupsText names the groups that own a tenant's blocks.
func GroupsText(groups []uint64, isolated bool) string {
	text := strings.Trim(fmt.Sprint(groups), "[]")
	if isolated {
		text += " (its own)"
	}
	return text
}
