package blocks

import (
	"context"
	"maps"
	"slices"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// billView is what a row of skerry usage says about a tenant's requests and about its future.
type billView struct {
	Requests    *usage.Requests `json:"requests,omitempty"`
	Outlook     usage.Outlook   `json:"outlook,omitempty"`
	Settled     *output.Bytes   `json:"settled_bytes,omitempty"`
	SettledCost *float64        `json:"settled_cost_per_month,omitempty"`
}

// addRequests adds the bucket requests of the cluster or of the one tenant, or the reason why they are unknown.
func (v *usageView) addRequests(ctx context.Context, c *client.Client, conn grpc.ClientConnInterface, tenant string,
	prices usage.RequestPrices,
) {
	request := &adminv1.CompactionStatusRequest{Limit: 1, ObjectsByTenant: v.By == "tenant"}
	response, err := client.Call(ctx, c, adminv1.NewAdminServiceClient(conn).CompactionStatus, request)
	objects := 0.0
	if err == nil {
		objects, err = usage.ObjectsPerSecond(response.GetGroups())
	}
	if err != nil {
		v.RequestsUnknown = err.Error()
		return
	}
	if tenant == "" {
		v.Requests, v.Currency = prices.Of(objects), usage.Currency
	}
	if !request.ObjectsByTenant {
		return
	}
	parts := usage.ObjectsByTenant(response.GetGroups())
	if tenant != "" {
		parts = map[string]float64{tenant: parts[tenant]}
		v.Requests, v.Currency = prices.Of(parts[tenant]), usage.Currency
	}
	v.Total.Requests = v.Requests
	for i, row := range v.Rows {
		v.Rows[i].Requests = prices.Of(parts[row.Tenant])
		delete(parts, row.Tenant)
	}
	for _, name := range slices.Sorted(maps.Keys(parts)) { // These have lost their blocks lately, but the rows must add up.
		if requests := prices.Of(parts[name]); requests.PutsPerMonth > 0 {
			row := v.newRow(&nodev1.TenantSize{Tenant: name})
			row.Requests = requests
			v.Rows = append(v.Rows, row)
		}
	}
}

// addOutlook adds the sizes at which the tenants settle. The total settles if they all do.
func (v *usageView) addOutlook(ctx context.Context, c *client.Client, conn grpc.ClientConnInterface) {
	var young []tenant
	for _, row := range v.Rows {
		if row.LastDay == row.Bytes {
			young = append(young, tenant{Tenant: row.Tenant})
		}
	}
	_ = askStats(ctx, c, conn, young) // This also reads the segments' groups. Without them, only some outlooks are unknown.
	now, oldest := time.Now(), map[string]time.Time{}
	for _, t := range young {
		oldest[t.Tenant] = now
		if t.Stats != nil {
			oldest[t.Tenant] = time.UnixMilli(t.Stats.OldestMS)
		}
	}
	all := usage.Settles
	for i, row := range v.Rows {
		bytes, outlook := usage.Settled(row.size, oldest[row.Tenant], now)
		v.Rows[i].settle(bytes, outlook, v.Price)
		v.settled += bytes
		if outlook != usage.Settles {
			v.unsettled++
		}
		if outlook != usage.Settles && all != usage.Grows {
			all = outlook
		}
	}
	if len(v.Rows) > 0 { // Otherwise all data is in segments, which tell nothing about the size.
		v.Total.settle(v.settled, all, v.Price)
	}
}

func (b *billView) settle(bytes uint64, outlook usage.Outlook, price *float64) {
	if b.Outlook = outlook; outlook == usage.Settles {
		b.Settled, b.SettledCost = new(output.Bytes(bytes)), storageCost(bytes, price)
	}
}

// storageCost returns the monthly cost of some bytes, or nil without a price.
func storageCost(bytes uint64, price *float64) *float64 {
	if price == nil {
		return nil
	}
	return new(*price * float64(bytes) / (1 << 30))
}
