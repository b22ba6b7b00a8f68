package blocks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/tenantinfo"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

type loadView struct {
	WindowSeconds float64          `json:"window_seconds"`
	Tenants       []tenantLoadView `json:"tenants"`
	More          uint64           `json:"more"`
}

type tenantLoadView struct {
	Tenant       string   `json:"tenant"`
	CostSeconds  float64  `json:"cost_seconds"`
	Queries      uint64   `json:"queries"`
	QuerySeconds float64  `json:"query_seconds"`
	QueryBytes   uint64   `json:"query_bytes"`
	Blocks       uint64   `json:"added_blocks"`
	Refused      uint64   `json:"refused_calls"`
	GroupIDs     []uint64 `json:"group_ids"`
	Isolated     bool     `json:"isolated"`
}

func newTenantLoadView(t *nodev1.TenantLoad) tenantLoadView {
	return tenantLoadView{t.Tenant, t.CostSeconds, t.Queries, t.QuerySeconds, t.QueryBytes, t.Blocks, t.Refused, t.GroupIds, t.Isolated}
}

// showLoad runs "tenants -load".
func showLoad(ctx context.Context, std cli.Streams, c *client.Client, conn *grpc.ClientConn, limit uint) error {
	if limit < 1 || limit > nodev1.TenantLoadsMax {
		return flags.Usagef("-limit is %d: want 1 to %d", limit, nodev1.TenantLoadsMax)
	}
	response, err := client.Call(ctx, c, adminv1.NewAdminServiceClient(conn).GetActivity, &nodev1.ActivityRequest{Tenants: uint32(limit)})
	if err != nil {
		return err
	}
	loads := response.GetTenants()
	for _, node := range response.GetNodes() {
		if node.GetError() != "" {
			err = errors.Join(err, fmt.Errorf("the load on node %s is missing: %s", node.GetNodeId(), node.GetError()))
		}
	}
	window := time.Duration(loads.Window).Round(time.Second)
	view := loadView{window.Seconds(), []tenantLoadView{}, loads.More}
	table := output.NewGrid("TENANT", "CPU MS", "QUERIES", "QUERY MS", "RETURNED", "ADDED BLOCKS", "REFUSED", "GROUPS")
	for _, t := range loads.Tenants {
		view.Tenants = append(view.Tenants, newTenantLoadView(t))
		table.Row(t.Tenant, output.Count(1000*t.CostSeconds), output.Count(t.Queries), output.Count(1000*t.QuerySeconds),
			output.Bytes(t.QueryBytes), output.Count(t.Blocks), output.Count(t.Refused), tenantinfo.GroupsText(t.GroupIds, t.Isolated))
	}
	return client.Show(std, c, view, func(w io.Writer) error {
		fmt.Fprintf(std.Err, "the load of the last %s, heaviest first\n", window)
		if loads.More > 0 {
			fmt.Fprintf(std.Err, "not shown: at least %s; -limit allows up to %d\n", output.Plural(loads.More, "lighter tenant"), nodev1.TenantLoadsMax)
		}
		return table.Write(w)
	}, err)
}
