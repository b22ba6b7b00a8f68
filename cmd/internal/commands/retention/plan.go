package retention

import (
	"cmp"
	"context"
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// planIDLength gives the id of a plan 50 random bits.
const planIDLength = 10

// withPlanTimeout gives -timeout a default in which a group can read the index shards of ten million expired blocks.
func withPlanTimeout(set *flag.FlagSet, c *client.Client) *client.Client {
	c.Timeout = 10 * time.Minute
	set.Lookup("timeout").DefValue = c.Timeout.String()
	return c
}

func planCommand() cli.Command {
	return cli.Command{
		Name: "retention plan", Summary: "show what retention would remove now, and why the rest stays",
		Advises: true,
		Detail: `Nothing is changed. There is a line for each tenant: LEAVES is how many days of data fit into its
size limit. -tenant adds a line for each of the tenant's index shards, which hold the blocks of one
shard and partition. Data that expired long ago stays until its removal is approved, and the output
shows the command for that.

With -overrides, it lists the tenants whose periods and limits would change, and what they would
lose once all approvals are given. Name all files that the nodes would read. The exit code is 1,
without a plan, if the files have errors or a group cannot plan with them.

` + client.GroupsHelp,
		Setup: setUpRetention,
	}
}

func setUpRetention(set *flag.FlagSet) cli.Action {
	c := withPlanTimeout(set, client.Flags(set))
	g := client.GroupListFlags(set)
	sizes := &usage.Count{}
	set.StringVar(&sizes.Tenant, "tenant", "", "`TENANT` show only this tenant, with each of its index shards")
	files := set.String("overrides", "", "`FILE` preview these overrides in place of the nodes' own; several files may be comma separated")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if flags.Given(set, "overrides") {
			return preview(ctx, std, c, g, args, *files, sizes.Tenant)
		}
		id := strings.ToLower(rand.Text()[:planIDLength])
		answer, err := client.AskOperator(ctx, c, g, args, adminv1.AdminServiceClient.PlanRetention, func(ids []uint64) *adminv1.PlanRetentionRequest {
			return &adminv1.PlanRetentionRequest{
				GroupIds: ids, Limit: uint32(g.Limit), ByTenant: true, Tenant: sizes.Tenant, PlanId: id,
			}
		})
		if err != nil {
			return err
		}
		count := c.Connected(func(ctx context.Context, _ cli.Streams, conn *grpc.ClientConn) error {
			if sizes.Tenant != "" {
				fmt.Fprintln(std.Out, c.Identify(ctx, conn, sizes.Tenant).Retention())
			}
			return c.ReadUsage(ctx, conn, sizes)
		})
		// The sizes need all groups, so they would only delay a plan that lacks some.
		failed := slices.ContainsFunc(answer.GetGroups(), func(g *adminv1.GroupRetention) bool { return g.GetError() != "" })
		if c.Format.Value != client.FormatJSON && !failed && set.Lookup("group").Value.String() == "" {
			if err := count(ctx, std, nil); err != nil {
				sizes = &usage.Count{Tenant: sizes.Tenant}
				fmt.Fprintf(std.Err, "the sizes are left out: %s\n", output.OneLine(err.Error()))
			}
		}
		return writeRetention(std, c, answer, sizes, g.Limit)
	}
}

type retentionView struct {
	GroupID   uint64        `json:"group_id"`
	Error     string        `json:"error,omitempty"`
	Now       string        `json:"now,omitempty"`
	Remove    []verdictView `json:"remove"`
	Keep      []verdictView `json:"keep"`
	Truncated bool          `json:"truncated"`
	Stopped   string        `json:"stopped,omitempty"`
	// Questions lists the removals that are waiting for approval.
	Questions []questionView `json:"questions,omitempty"`
	Tenants   []tenantView   `json:"tenants,omitempty"`
}

type verdictView struct {
	Partition   string `json:"partition"`
	Tenant      string `json:"tenant"`
	Shard       uint32 `json:"shard"`
	Blocks      uint64 `json:"blocks"`
	ObjectBytes uint64 `json:"object_bytes"`
	Reason      string `json:"reason"`
}

func verdictViews(verdicts []*nodev1.RetentionVerdict) []verdictView {
	views := []verdictView{}
	for _, v := range verdicts {
		views = append(views, verdictView{
			time.Unix(int64(v.GetPartition()), 0).UTC().Format(time.RFC3339), v.GetTenant(), v.GetShard(), v.GetBlocks(), v.GetObjectBytes(), v.GetReason(),
		})
	}
	return views
}

func writeRetention(std cli.Streams, c *client.Client, answer *adminv1.PlanRetentionResponse, sizes *usage.Count, limit uint) error {
	silent, views := client.NewFailedGroups(), []retentionView{}
	for _, group := range answer.GetGroups() {
		plan := group.GetPlan()
		silent.Record(group.GetGroupId(), group.GetError())
		views = append(views, retentionView{
			group.GetGroupId(), group.GetError(), output.Moment(plan.GetNow()), verdictViews(plan.GetRemove()), verdictViews(plan.GetKeep()),
			plan.GetTruncated(), plan.GetStopped(), questionViews(plan.GetQuestions()), tenantViews(plan.GetTenants()),
		})
	}
	document := struct {
		Groups []retentionView `json:"groups"`
		PlanID string          `json:"plan_id,omitempty"`
	}{views, planID(answer)}
	tables := func(w io.Writer) error { return writeRetentionTables(w, answer, sizes, silent, limit) }
	return client.Show(std, c, document, tables, silent.Err())
}

func writeRetentionTables(w io.Writer, answer *adminv1.PlanRetentionResponse, sizes *usage.Count, silent *client.FailedGroups, limit uint) error {
	var truncated client.TruncatedGroups
	var shards, blocks, bytes uint64
	var asked []*nodev1.RetentionQuestion
	removed, kept := []groupVerdict{}, []groupVerdict{}
	stops := output.NewGrid("GROUP", "WHY")
	detailed := sizes.Tenant != ""
	for _, group := range answer.GetGroups() {
		plan := group.GetPlan()
		if plan.GetPeriods().GetOff() {
			fmt.Fprintf(w, "nothing expires in group %d, whatever this plan lists: its leader has -metastore.index.cleanup-interval 0\n", group.GetGroupId())
		}
		truncated.Note(group.GetGroupId(), plan.GetTruncated() && detailed)
		shards += uint64(len(plan.GetRemove())) + plan.GetMoreShards()
		blocks += plan.GetMoreBlocks()
		bytes += plan.GetMoreObjectBytes()
		asked = append(asked, plan.GetQuestions()...)
		for _, v := range plan.GetRemove() {
			removed = append(removed, groupVerdict{group.GetGroupId(), plan.GetNow(), v})
			blocks, bytes = blocks+v.GetBlocks(), bytes+v.GetObjectBytes()
		}
		for _, v := range plan.GetKeep() {
			kept = append(kept, groupVerdict{group.GetGroupId(), plan.GetNow(), v})
		}
		if plan.GetStopped() != "" {
			stops.Row(group.GetGroupId(), output.OneLine(plan.GetStopped()))
		}
	}
	atLeast := ""
	if len(truncated) > 0 || silent.Err() != nil {
		atLeast = "at least "
	}
	parts := []func(io.Writer) error{tenantTable(answer, sizes).Write}
	parts = append(parts, output.Textf("\nwould remove %s%s with %s, %s\n",
		atLeast, output.Plural(shards, "shard"), output.Plural(blocks, "block"), output.Size(bytes)),
		func(w io.Writer) error { return writeQuestions(w, asked, planID(answer)) })
	if detailed {
		parts = append(parts, output.Titled("would be removed, oldest first", verdictTable(removed)),
			output.Titled("stays", verdictTable(kept)), output.Titled("why each group's sweep would stop", stops),
			truncated.Advice(limit))
	}
	return output.WriteAll(w, append(parts, silent.Write)...)
}

// planID returns the id with which all of a plan's removals for size limits can be approved. It is empty if none waits,
// or if a group has not remembered them. It is also empty if a group's response is missing,
// because that group may remember removals which the operator has not seen.
func planID(response *adminv1.PlanRetentionResponse) (id string) {
	for _, group := range response.GetGroups() {
		if group.GetError() != "" {
			return ""
		}
		if slices.ContainsFunc(group.GetPlan().GetQuestions(), bySize) {
			if id = group.GetPlan().GetPlanId(); id == "" {
				break
			}
		}
	}
	return id
}

func bySize(q *nodev1.RetentionQuestion) bool { return q.GetSizeLimit() > 0 }

// groupVerdict is a verdict of retention, together with the id and the current time of the group that made it.
type groupVerdict struct {
	group   uint64
	now     int64
	verdict *nodev1.RetentionVerdict
}

func verdictTable(rows []groupVerdict) *output.Grid {
	slices.SortStableFunc(rows, func(a, b groupVerdict) int {
		return cmp.Compare(a.verdict.GetPartition(), b.verdict.GetPartition())
	})
	table := output.NewGrid("PARTITION", "AGE", "TENANT", "SHARD", "BLOCKS", "SIZE", "GROUP", "WHY")
	for _, r := range rows {
		start := time.Unix(int64(r.verdict.GetPartition()), 0)
		table.Row(start.UTC().Format("2006-01-02 15:04"), output.Age(r.now, start.UnixNano()), r.verdict.GetTenant(), r.verdict.GetShard(),
			output.Thousands(r.verdict.GetBlocks()), output.Size(r.verdict.GetObjectBytes()), r.group, output.OneLine(r.verdict.GetReason()))
	}
	return table
}
