package blocks

import (
	"cmp"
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
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func usageCommand() cli.Command {
	return cli.Command{
		Name: "usage", Summary: "show stored bytes and blocks by tenant, service or day, and their cost",
		Detail: `Sizes are those of the tenants' blocks in the bucket. Segments are counted once they are
compacted. LAST DAY is the growth: the part that was stored in the current 6-hour partition and
the three before it. The row without a service has the index and metadata of the tenant's blocks.
If tenants have a size limit, LEAVES is how many days of data fit into it at the last day's rate.
SETTLES AT is the size after a whole retention period at that rate, or the size limit if that is less.
Days are in UTC, and CUMULATIVE adds up the days so far. If a group does not respond, nothing is
printed and the exit code is 1. The last line has the bucket requests of ingestion and compaction
at their recent rate, or says why that is not known yet. A tenant's part of them is its own blocks,
and an equal share of the segments of each job that it is in. All prices are in US dollars.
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
		if view.By == "tenant" {
			view.addOutlook(ctx, c, conn)
		}
		if view.By == "tenant" || count.Tenant == "" {
			view.addRequests(ctx, c, conn, count.Tenant, *prices)
		}
		var unmarked error
		if view.By == "service" {
			unmarked = view.markDeleted(ctx, c, conn)
		}
		return client.Show(std, c, view, view.write, unmarked)
	})
}

// explainNoUsage tells the user why there are no rows. It returns an error if the tenant is unknown.
func explainNoUsage(ctx context.Context, c *client.Client, conn grpc.ClientConnInterface, w io.Writer, tenant string) error {
	note := ""
	if tenant != "" {
		var err error
		if note, err = c.WhyNoUsage(ctx, conn, tenant); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintln(w, cmp.Or(note, "there are no compacted blocks yet; data in segments is counted once it is compacted"))
	return err
}

// usageView is the output of skerry usage. The order of the fields of the views is part of the JSON output format.
type usageView struct {
	By       string          `json:"by"`
	Price    *float64        `json:"price_per_gib_month,omitempty"`
	Rows     []usageRow      `json:"rows"`
	Total    usageRow        `json:"total"`
	Requests *usage.Requests `json:"requests,omitempty"`
	// RequestsUnknown says why Requests, or the rows' part of them, is missing.
	RequestsUnknown string `json:"requests_unknown,omitempty"`
	Currency        string `json:"currency,omitempty"`

	// settled is the sum of the sizes at which tenants settle, and unsettled counts the other tenants.
	settled, unsettled uint64
}

type usageRow struct {
	Tenant  string  `json:"tenant,omitempty"`
	Service *string `json:"service,omitempty"`
	Day     string  `json:"day,omitempty"`
	*sizeView
	Deleted    bool          `json:"deleted,omitempty"`
	Cumulative *output.Bytes `json:"cumulative_bytes,omitempty"`
	Cost       *float64      `json:"cost_per_month,omitempty"`
	Limit      output.Bytes  `json:"size_limit,omitempty"`
	Share      float64       `json:"share_of_limit,omitempty"`
	Days       float64       `json:"days_within_limit,omitempty"`
	billView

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

func (v *usageView) newRow(size *nodev1.TenantSize) usageRow {
	return usageRow{
		Tenant: size.Tenant, sizeView: newSizeView(size), Cost: storageCost(size.ObjectBytes, v.Price), size: size,
		Limit: output.Bytes(size.SizeLimit), Share: size.LimitShare(), Days: size.LimitDays(),
	}
}

func newUsageView(sizes []*nodev1.TenantSize, total *nodev1.TenantSize, by string, price *float64) usageView {
	view, sum := usageView{By: by, Price: price, Rows: []usageRow{}}, output.Bytes(0)
	view.Total = view.newRow(total)
	if price != nil {
		view.Currency = usage.Currency
	}
	for _, size := range sizes {
		row := view.newRow(size)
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
	if v.Total.Settled != nil || v.settled > 0 {
		total += "\nsettles at: " + output.Size(v.settled)
		if v.Price != nil {
			total += fmt.Sprintf(", costing %.4f %s a month", *storageCost(v.settled, v.Price), usage.Currency)
		}
		if v.unsettled > 0 {
			total += ", without " + output.Plural(v.unsettled, "tenant") + " whose size grows or is unknown"
		}
	}
	if v.Requests != nil {
		total += "\nrequests: " + v.Requests.String()
	}
	if v.RequestsUnknown != "" {
		total += "\nrequests: not known yet: " + v.RequestsUnknown
	}
	limited := slices.ContainsFunc(v.Rows, func(row usageRow) bool { return row.Limit > 0 })
	if limited {
		columns = append(columns, "LIMIT", "USED", "LEAVES")
	}
	if v.By == "tenant" {
		columns = append(columns, "SETTLES AT")
	}
	if v.By == "tenant" && v.Price != nil {
		columns = append(columns, "SETTLED COST")
	}
	if v.Total.Requests != nil {
		columns = append(columns, "PUTS/MONTH", "REQUEST COST")
	}
	table, decimals := output.NewGrid(columns...), 4
	if output.WantsCSV(w) {
		decimals = 6 // Spreadsheets add up the rows, so small costs must not be rounded away.
	}
	money := func(cost *float64) string {
		if cost == nil {
			return ""
		}
		return strconv.FormatFloat(*cost, 'f', decimals, 64)
	}
	for _, row := range v.Rows {
		cells := []any{row.Tenant, row.Blocks, row.Bytes, row.LastDay}
		if row.Deleted && !output.WantsCSV(w) {
			cells = slices.Insert(cells, 1, any(*row.Service+" (deleted)"))
		} else if row.Service != nil {
			cells = slices.Insert(cells, 1, any(*row.Service))
		} else if row.Cumulative != nil {
			cells = []any{row.Day, row.Blocks, row.Bytes, *row.Cumulative}
		}
		if row.Cost != nil {
			cells = append(cells, money(row.Cost))
		}
		if limit, share, leaves := usage.Limit(row.size); row.Limit > 0 && output.WantsCSV(w) {
			cells = append(cells, row.Limit, share, leaves)
		} else if limited {
			cells = append(cells, limit, share, leaves)
		}
		if row.Settled != nil {
			cells = append(cells, *row.Settled)
		} else if v.By == "tenant" {
			cells = append(cells, string(row.Outlook))
		}
		if v.By == "tenant" && v.Price != nil {
			cells = append(cells, money(row.SettledCost))
		}
		if r := row.Requests; r != nil {
			cells = append(cells, output.Count(r.PutsPerMonth), money(&r.CostPerMonth))
		}
		table.Row(cells...)
	}
	return output.WriteAll(w, table.Write, output.Textf("\n%s\n", total))
}
