package blocks

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// maxPrice keeps every cost finite.
const maxPrice = 1e9

func usageCommand() cli.Command {
	return cli.Command{
		Name: "usage", Summary: "show stored bytes and blocks by tenant, service or day, and their cost",
		Detail: `Sizes are those of the tenants' blocks in the bucket. Segments are counted once they are
compacted. LAST DAY is the growth: the part that was stored in the current 6-hour partition and
the three before it. The row without a service has the index and metadata of the tenant's blocks.
Days are in UTC, and CUMULATIVE adds up the days so far. If a group does not respond, nothing is
printed and the exit code is 1.
`,
		Setup: setUpUsage,
	}
}

func setUpUsage(set *flag.FlagSet) cli.Action {
	c := client.Flags(set, client.FormatCSV)
	by, order := flags.NewChoice("tenant", "service", "day"), flags.NewChoice("size", "growth")
	set.Var(by, "by", "`WHAT` one row for each: tenant, service, day")
	set.Var(order, "sort", "`ORDER` largest first by: size, growth; days are always in order of time")
	count, price := &usage.Count{}, (*float64)(nil)
	set.Func("tenant", "`TENANT` count only this tenant", func(name string) error {
		if name == "" || count.Tenant != "" {
			return errors.New("want one tenant; leave the flag out to count all")
		}
		count.Tenant = name
		return nil
	})
	set.Func("price", "`NUMBER` price of storing a GiB for a month, such as 0.023; adds the monthly cost", func(text string) error {
		value, err := strconv.ParseFloat(text, 64)
		if err != nil || math.Signbit(value) || !(value <= maxPrice) {
			return errors.New("want a number from 0 to 1e9 without a currency, such as 0.023")
		}
		price = &value
		return nil
	})
	return c.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
		defer c.WarnIfIncomplete(std.Err)
		count.By = nodev1.Breakdown(nodev1.Breakdown_value["BREAKDOWN_"+strings.ToUpper(by.Value)])
		if err := readUsage(ctx, c, conn, count); err != nil {
			return err
		}
		if count.Total.Blocks == 0 {
			if err := explainNoUsage(ctx, c, conn, std.Err, count.Tenant); err != nil {
				return err
			}
		}
		value := (*nodev1.TenantSize).GetObjectBytes
		if order.Value == "growth" {
			value = (*nodev1.TenantSize).GetRecentBytes
		}
		view := newUsageView(count.Sorted(value), &count.Total, by.Value, price)
		return client.Show(std, c, view, view.write, nil)
	})
}

// timedAdmin is the admin client of a usage.Count. It applies the client's timeout to each call, and adds advice to errors.
type timedAdmin struct {
	client *client.Client
	adminv1.AdminServiceClient
}

func (a timedAdmin) ClusterState(ctx context.Context, request *adminv1.ClusterStateRequest, _ ...grpc.CallOption) (*adminv1.ClusterStateResponse, error) {
	return client.Call(ctx, a.client, a.AdminServiceClient.ClusterState, request)
}

// ListTenantSizes retries for half of the timeout, so that an election or one slow page does not fail the whole count.
func (a timedAdmin) ListTenantSizes(ctx context.Context, request *nodev1.TenantSizesRequest, _ ...grpc.CallOption) (*nodev1.TenantSizesResponse, error) {
	retried := func(ctx context.Context, request *nodev1.TenantSizesRequest, _ ...grpc.CallOption) (page *nodev1.TenantSizesResponse, err error) {
		err = retry.Transient(ctx, a.client.Timeout/2, func() error {
			page, err = a.AdminServiceClient.ListTenantSizes(ctx, request)
			return err
		})
		return page, err
	}
	return client.Call(ctx, a.client, retried, request)
}

// readUsage reads the tenants' sizes into a usage.Count. It returns an error if any are missing.
func readUsage(ctx context.Context, c *client.Client, conn grpc.ClientConnInterface, count *usage.Count) error {
	count.Limit = 1 << 30 // about four million rows
	count.Admin = timedAdmin{c, adminv1.NewAdminServiceClient(conn)}
	response, err := count.Admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
	if err == nil {
		err = cmp.Or(count.Read(ctx, response.GetState().GetMap().GetRanges())...)
	}
	if err == nil && count.Truncated() {
		return fmt.Errorf("the rows take more than %d MiB: count one tenant at a time with -tenant, or not by service", count.Limit>>20)
	}
	return err
}

// explainNoUsage tells the user why there are no rows. It returns an error if the tenant is unknown.
func explainNoUsage(ctx context.Context, c *client.Client, conn grpc.ClientConnInterface, w io.Writer, tenant string) error {
	if tenant != "" {
		known, err := client.Call(ctx, c, metastorev1.NewTenantServiceClient(conn).GetTenants, &metastorev1.GetTenantsRequest{})
		if err != nil {
			return err
		}
		if !slices.Contains(known.GetTenantIds(), tenant) {
			return fmt.Errorf("tenant %q has no data: see: skerry tenants", tenant)
		}
	}
	_, err := fmt.Fprintln(w, "there are no compacted blocks yet; data in segments is counted once it is compacted")
	return err
}

// usageView is the output of skerry usage. The order of the fields of the views is part of the JSON output format.
type usageView struct {
	By    string     `json:"by"`
	Price *float64   `json:"price_per_gib_month,omitempty"`
	Rows  []usageRow `json:"rows"`
	Total usageRow   `json:"total"`
}

type usageRow struct {
	Tenant  string  `json:"tenant,omitempty"`
	Service *string `json:"service,omitempty"`
	Day     string  `json:"day,omitempty"`
	*sizeView
	Cumulative *output.Bytes `json:"cumulative_bytes,omitempty"`
	Cost       *float64      `json:"cost_per_month,omitempty"`
}

type sizeView struct {
	Blocks  output.Count `json:"blocks"`
	Bytes   output.Bytes `json:"bytes"`
	LastDay output.Bytes `json:"last_day_bytes"`
}

func newSizeView(size *nodev1.TenantSize) *sizeView {
	return &sizeView{output.Count(size.GetBlocks()), output.Bytes(size.GetObjectBytes()), output.Bytes(size.GetRecentBytes())}
}

func newUsageView(sizes []*nodev1.TenantSize, total *nodev1.TenantSize, by string, price *float64) usageView {
	newRow := func(size *nodev1.TenantSize) usageRow {
		row := usageRow{Tenant: size.Tenant, sizeView: newSizeView(size)}
		if price != nil {
			row.Cost = new(*price * float64(size.ObjectBytes) / (1 << 30))
		}
		return row
	}
	view, sum := usageView{by, price, []usageRow{}, newRow(total)}, output.Bytes(0)
	for _, size := range sizes {
		row := newRow(size)
		sum += row.Bytes
		switch by {
		case "service":
			row.Service = &size.Service
		case "day":
			row.Day, row.Cumulative = time.Unix(size.Day, 0).UTC().Format(time.DateOnly), new(sum)
		}
		view.Rows = append(view.Rows, row)
	}
	return view
}

func (v usageView) write(w io.Writer) error {
	columns := map[string][]any{
		"tenant":  {"TENANT", "BLOCKS", "SIZE", "LAST DAY"},
		"service": {"TENANT", "SERVICE", "BLOCKS", "SIZE", "LAST DAY"},
		"day":     {"DAY", "BLOCKS", "SIZE", "CUMULATIVE"},
	}[v.By]
	total := fmt.Sprintf("total: %s in %s, %s in the last day", output.Size(uint64(v.Total.Bytes)), output.Plural(uint64(v.Total.Blocks), "block"),
		output.Size(uint64(v.Total.LastDay)))
	if v.Price != nil {
		columns, total = append(columns, "COST/MONTH"), fmt.Sprintf("%s, costing %.4f a month", total, *v.Total.Cost)
	}
	table, decimals := output.NewGrid(columns...), 4
	if output.WantsCSV(w) {
		decimals = 6 // Spreadsheets add up the rows, so small costs must not be rounded away.
	}
	for _, row := range v.Rows {
		cells := []any{row.Tenant, row.Blocks, row.Bytes, row.LastDay}
		if row.Service != nil {
			cells = slices.Insert(cells, 1, any(*row.Service))
		} else if row.Cumulative != nil {
			cells = []any{row.Day, row.Blocks, row.Bytes, *row.Cumulative}
		}
		if row.Cost != nil {
			cells = append(cells, strconv.FormatFloat(*row.Cost, 'f', decimals, 64))
		}
		table.Row(cells...)
	}
	if err := table.Write(w); err != nil {
		return err
	}
	_, err := fmt.Fprintf(w, "\n%s\n", total)
	return err
}
