package blocks

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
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
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func usageCommand() cli.Command {
	return cli.Command{
		Name: "usage", Summary: "show stored bytes and blocks by tenant, service or day, and their cost",
		Detail: `Sizes are those of the tenants' blocks in the bucket. Segments are counted once they are
compacted. LAST DAY is the growth: the part that was stored in the current 6-hour partition and
the three before it. The row without a service has the index and metadata of the tenant's blocks.
If tenants have a size limit, LEAVES is how many days of data fit into it at the last day's rate.
Days are in UTC, and CUMULATIVE adds up the days so far. If a group does not respond, nothing is
printed and the exit code is 1. The last line has the bucket requests of ingestion and compaction
at their recent rate, or says why that is not known yet. All prices are in US dollars.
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
	const priceHelp = "`NUMBER` price of storing a GiB for a month in US dollars, such as 0.023; adds the monthly cost"
	set.Func("price", priceHelp, func(text string) error {
		price = new(float64)
		return (*usage.Price)(price).Set(text)
	})
	prices := usage.PriceFlags(set)
	return c.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
		defer c.WarnIfIncomplete(std.Err)
		count.By = nodev1.Breakdown(nodev1.Breakdown_value["BREAKDOWN_"+strings.ToUpper(by.Value)])
		if err := c.ReadUsage(ctx, conn, count); err != nil {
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
		if count.Tenant == "" {
			view.addRequests(ctx, c, conn, *prices)
		}
		return client.Show(std, c, view, view.write, nil)
	})
}

// addRequests adds the bucket requests of the whole cluster, or the reason why they are unknown.
func (v *usageView) addRequests(ctx context.Context, c *client.Client, conn *grpc.ClientConn, prices usage.RequestPrices) {
	admin := adminv1.NewAdminServiceClient(conn)
	response, err := client.Call(ctx, c, admin.CompactionStatus, &adminv1.CompactionStatusRequest{Limit: 1})
	objects := 0.0
	if err == nil {
		objects, err = usage.ObjectsPerSecond(response.GetGroups())
	}
	if err != nil {
		v.RequestsUnknown = err.Error()
		return
	}
	v.Requests = prices.Of(objects)
	v.Currency = usage.Currency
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
	By       string          `json:"by"`
	Price    *float64        `json:"price_per_gib_month,omitempty"`
	Rows     []usageRow      `json:"rows"`
	Total    usageRow        `json:"total"`
	Requests *usage.Requests `json:"requests,omitempty"`
	// RequestsUnknown says why Requests is missing.
	RequestsUnknown string `json:"requests_unknown,omitempty"`
	Currency        string `json:"currency,omitempty"`
}

type usageRow struct {
	Tenant  string  `json:"tenant,omitempty"`
	Service *string `json:"service,omitempty"`
	Day     string  `json:"day,omitempty"`
	*sizeView
	Cumulative *output.Bytes `json:"cumulative_bytes,omitempty"`
	Cost       *float64      `json:"cost_per_month,omitempty"`
	Limit      output.Bytes  `json:"size_limit,omitempty"`
	Share      float64       `json:"share_of_limit,omitempty"`
	Days       float64       `json:"days_within_limit,omitempty"`

	size *nodev1.TenantSize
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
		row := usageRow{Tenant: size.Tenant, sizeView: newSizeView(size), size: size}
		row.Limit, row.Share, row.Days = output.Bytes(size.SizeLimit), size.LimitShare(), size.LimitDays()
		if price != nil {
			row.Cost = new(*price * float64(size.ObjectBytes) / (1 << 30))
		}
		return row
	}
	view, sum := usageView{By: by, Price: price, Rows: []usageRow{}, Total: newRow(total)}, output.Bytes(0)
	if price != nil {
		view.Currency = usage.Currency
	}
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
		columns = append(columns, "COST/MONTH")
		total += fmt.Sprintf(", costing %.4f %s a month", *v.Total.Cost, usage.Currency)
	}
	if v.Requests != nil {
		total += "\nrequests: " + v.Requests.String()
	} else if v.RequestsUnknown != "" {
		total += "\nrequests: not known yet: " + v.RequestsUnknown
	}
	limited := slices.ContainsFunc(v.Rows, func(row usageRow) bool { return row.Limit > 0 })
	if limited {
		columns = append(columns, "LIMIT", "USED", "LEAVES")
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
		if _, share, leaves := usage.Limit(row.size); row.Limit > 0 {
			cells = append(cells, row.Limit, share, leaves)
		} else if limited {
			cells = append(cells, "", "", "")
		}
		table.Row(cells...)
	}
	return output.WriteAll(w, table.Write, output.Textf("\n%s\n", total))
}
