package bucket

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"strings"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/proto/adaptiveplacement"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func placementCommand() cli.Command {
	return cli.Command{
		Name: "placement show", Summary: "show over how many shards Pyroscope spreads each dataset, and why",
		Detail: `The directory group's leader computes placement rules from the added segments, and writes them to
the bucket, where Pyroscope's distributors read them. SHARDS is the dataset's shard limit, IN is
the number of shards that recently received its data, and USAGE is its bytes per second. A dataset
without usage keeps its rule for a while. DEVIATION shows how unevenly its shards are loaded.
PUBLISHED is the deviation as it was published, and is shown only if it differs from DEVIATION.
OF TENANT is the shard limit of all the tenant's datasets together; -tenant also shows its reason.
`,
		Setup: setUpPlacement,
	}
}

// placementLimit is the largest value of -limit.
const placementLimit = 100_000

func setUpPlacement(set *flag.FlagSet) cli.Action {
	c := client.Flags(set, client.FormatCSV)
	tenant := set.String("tenant", "", "`TENANT` list only this tenant's datasets; empty for all")
	limit := set.Uint("limit", 1000, fmt.Sprintf("`N` how many datasets to list, 1 to %d", placementLimit))
	return c.Connected(func(ctx context.Context, std cli.Streams, conn *grpc.ClientConn) error {
		if *limit < 1 || *limit > placementLimit {
			return flags.Usagef("-limit is %d: want 1 to %d", *limit, placementLimit)
		}
		answer, err := askPlacement(ctx, c, conn, *tenant, int(*limit))
		if err != nil {
			return err
		}
		return client.Show(std, c, newPlacementView(answer), func(w io.Writer) error { return writePlacement(w, answer) }, nil)
	})
}

// askPlacement fetches all pages, up to the limit. If the rules are recomputed meanwhile, later pages show the new rules.
func askPlacement(ctx context.Context, c *client.Client, conn *grpc.ClientConn, tenant string, limit int) (*nodev1.DescribePlacementResponse, error) {
	admin := adminv1.NewAdminServiceClient(conn)
	page := &nodev1.DescribePlacementRequest{Tenant: tenant}
	var all *nodev1.DescribePlacementResponse
	for {
		page.Limit = uint32(min(limit-len(all.GetDatasets()), 1000))
		response, err := client.Call(ctx, c, admin.DescribePlacement, &adminv1.DescribePlacementRequest{Page: page})
		if err != nil {
			return nil, err
		}
		got := cmp.Or(response.GetPage(), &nodev1.DescribePlacementResponse{})
		if all != nil {
			got.Datasets = append(all.Datasets, got.Datasets...)
		}
		last := len(got.Datasets)
		if !got.GetMore() || last >= limit || last == len(all.GetDatasets()) {
			return got, nil
		}
		all = got
		page.AfterTenant, page.AfterDataset = got.Datasets[last-1].GetTenant(), got.Datasets[last-1].GetName()
	}
}

// placementView is the output of skerry placement show. The order of its fields is part of the JSON output format.
type placementView struct {
	Node      string              `json:"node_id"`
	Bucket    string              `json:"bucket"`
	Since     string              `json:"since,omitempty"`
	CreatedAt string              `json:"created_at,omitempty"`
	WrittenAt string              `json:"written_at,omitempty"`
	Error     string              `json:"error,omitempty"`
	Rates     uint64              `json:"rates"`
	Dropped   uint64              `json:"dropped"`
	Total     uint64              `json:"datasets_total"`
	Datasets  []placedDatasetView `json:"datasets"`
	Truncated bool                `json:"truncated"`
}

type placedDatasetView struct {
	Tenant        string            `json:"tenant"`
	Dataset       string            `json:"dataset"`
	Shards        uint64            `json:"dataset_shard_limit"`
	TenantShards  uint64            `json:"tenant_shard_limit"`
	LoadBalancing string            `json:"load_balancing"`
	Usage         uint64            `json:"usage_bytes_per_second"`
	Deviation     uint64            `json:"deviation_bytes_per_second"`
	Published     uint64            `json:"std_dev_published"`
	ByShard       []placedShardView `json:"shards"`
	TenantReason  string            `json:"tenant_shard_reason,omitempty"`
}

type placedShardView struct {
	Shard uint32 `json:"shard"`
	Owner string `json:"owner"`
	Usage uint64 `json:"usage_bytes_per_second"`
}

func balancingText(b adaptiveplacement.LoadBalancing) string {
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(b.String(), "LOAD_BALANCING_")), "_", "-")
}

func usageOf(d *nodev1.PlacedDataset) (usage uint64) {
	for _, shard := range d.GetShards() {
		usage += shard.GetUsage()
	}
	return usage
}

func newPlacementView(answer *nodev1.DescribePlacementResponse) placementView {
	view := placementView{
		Node: answer.GetNodeId(), Bucket: answer.GetBucket(), Since: output.Moment(answer.GetSince()), CreatedAt: output.Moment(answer.GetCreatedAt()),
		WrittenAt: output.Moment(answer.GetWrittenAt()), Error: answer.GetError(), Rates: answer.GetRates(), Dropped: answer.GetDropped(),
		Total: answer.GetDatasetsTotal(), Datasets: []placedDatasetView{}, Truncated: answer.GetMore(),
	}
	for _, d := range answer.GetDatasets() {
		row := placedDatasetView{
			Tenant: d.GetTenant(), Dataset: d.GetName(), Shards: d.GetRule().GetDatasetShardLimit(), TenantShards: d.GetRule().GetTenantShardLimit(),
			LoadBalancing: balancingText(d.GetRule().GetLoadBalancing()), Usage: usageOf(d), Deviation: d.GetDeviation(), Published: d.GetStdDev(),
			ByShard: []placedShardView{}, TenantReason: d.GetTenantReason(),
		}
		for _, shard := range d.GetShards() {
			row.ByShard = append(row.ByShard, placedShardView{shard.GetId(), shard.GetOwner(), shard.GetUsage()})
		}
		view.Datasets = append(view.Datasets, row)
	}
	return view
}

func tenantLimit(d *nodev1.PlacedDataset) string {
	if n := d.GetRule().GetTenantShardLimit(); n > 0 {
		return output.Plural(n, "shard")
	}
	return "all shards"
}

func writePlacement(w io.Writer, answer *nodev1.DescribePlacementResponse) error {
	facts := [][2]string{
		{"node", answer.GetNodeId()}, {"bucket", answer.GetBucket()},
		{"rules made", cmp.Or(output.Moment(answer.GetCreatedAt()), "not yet")}, {"written", cmp.Or(output.Moment(answer.GetWrittenAt()), "not yet")},
		{"datasets", output.Thousands(answer.GetDatasetsTotal())}, {"left out", output.Plural(answer.GetDropped(), "sample")},
	}
	if fault := answer.GetError(); fault != "" {
		facts = append(facts, [2]string{"problem", output.OneLine(fault)})
	}
	if all := answer.GetDatasets(); len(all) > 0 {
		first, last := all[0], all[len(all)-1]
		if first.GetTenant() == last.GetTenant() && first.GetTenantReason() != "" {
			facts = append(facts, [2]string{"tenant", tenantLimit(first) + ", because " + first.GetTenantReason()})
		}
	}
	var head, foot string
	for _, fact := range facts {
		head += fmt.Sprintf("%-12s%s\n", fact[0]+":", output.Printable(fact[1]))
	}
	table := output.NewGrid("TENANT", "DATASET", "SHARDS", "OF TENANT", "BALANCING", "IN", "USAGE", "DEVIATION", "PUBLISHED")
	for _, d := range answer.GetDatasets() {
		var usage, deviation, published, ofTenant any = "", "", "", ""
		if len(d.GetShards()) > 0 {
			usage, deviation = output.Bytes(usageOf(d)), output.Bytes(d.GetDeviation())
			if d.GetStdDev() != d.GetDeviation() {
				published = output.Bytes(d.GetStdDev())
			}
		}
		if n := d.GetRule().GetTenantShardLimit(); n > 0 {
			ofTenant = output.Count(n)
		}
		table.Row(d.GetTenant(), d.GetName(), output.Count(d.GetRule().GetDatasetShardLimit()), ofTenant,
			balancingText(d.GetRule().GetLoadBalancing()), len(d.GetShards()), usage, deviation, published)
	}
	if answer.GetMore() {
		foot = fmt.Sprintf("\n%s of %s are listed; see more with -limit, or -tenant\n",
			output.Thousands(uint64(len(answer.GetDatasets()))), output.Thousands(answer.GetDatasetsTotal()))
	}
	return output.WriteAll(w, output.Text(head), output.Titled("datasets", table), output.Text(foot))
}
