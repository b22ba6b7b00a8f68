package retention

import (
	"cmp"
	"context"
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
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/internal/shell"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func planCommand() cli.Command {
	return cli.Command{
		Name: "retention plan", Summary: "show what retention would remove now, and why the rest stays",
		Advises: true,
		Detail: `Nothing is changed. There is a line for each tenant: LEAVES is how many days of data fit into its
size limit. -tenant adds a line for each of the tenant's index shards, which hold the blocks of one
shard and partition. Data that expired long ago stays until its removal is approved, and the output
shows the command for that.

` + client.GroupsHelp,
		Setup: setUpRetention,
	}
}

func setUpRetention(set *flag.FlagSet) cli.Action {
	c := client.Flags(set)
	g := client.GroupListFlags(set)
	sizes := &usage.Count{}
	set.StringVar(&sizes.Tenant, "tenant", "", "`TENANT` show only this tenant, with each of its index shards")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		answer, err := client.AskOperator(ctx, c, g, args, adminv1.AdminServiceClient.PlanRetention, func(ids []uint64) *adminv1.PlanRetentionRequest {
			return &adminv1.PlanRetentionRequest{GroupIds: ids, Limit: uint32(g.Limit), ByTenant: true, Tenant: sizes.Tenant}
		})
		if err != nil {
			return err
		}
		count := c.Connected(func(ctx context.Context, _ cli.Streams, conn *grpc.ClientConn) error {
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
	}{views}
	tables := func(w io.Writer) error { return writeRetentionTables(w, answer, sizes, silent, limit) }
	return client.Show(std, c, document, tables, silent.Err())
}

func writeRetentionTables(w io.Writer, answer *adminv1.PlanRetentionResponse, sizes *usage.Count, silent *client.FailedGroups, limit uint) error {
	var truncated client.TruncatedGroups
	var shards, blocks, bytes uint64
	removed, kept := []groupVerdict{}, []groupVerdict{}
	stops := output.NewGrid("GROUP", "WHY")
	// Releases up to 0.3.0 list only index shards.
	unsummed := slices.ContainsFunc(answer.GetGroups(), func(g *adminv1.GroupRetention) bool {
		return len(g.GetPlan().GetTenants()) == 0 && len(g.GetPlan().GetRemove())+len(g.GetPlan().GetQuestions()) > 0
	})
	detailed := unsummed || sizes.Tenant != ""
	for _, group := range answer.GetGroups() {
		plan := group.GetPlan()
		truncated.Note(group.GetGroupId(), plan.GetTruncated() && detailed)
		shards += uint64(len(plan.GetRemove())) + plan.GetMoreShards()
		blocks += plan.GetMoreBlocks()
		bytes += plan.GetMoreObjectBytes()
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
	if !unsummed {
		if err := tenantTable(answer, sizes).Write(w); err != nil {
			return err
		}
	}
	_, err := fmt.Fprintf(w, "\nwould remove %s%s with %s, %s\n", atLeast, output.Plural(shards, "shard"),
		output.Plural(blocks, "block"), output.Size(bytes))
	if err != nil {
		return err
	}
	var asked []*nodev1.RetentionQuestion
	for _, group := range answer.GetGroups() {
		asked = append(asked, group.GetPlan().GetQuestions()...)
	}
	if !detailed {
		return output.WriteAll(w, func(w io.Writer) error { return writeQuestions(w, asked) }, silent.Write)
	}
	return output.WriteAll(w, func(w io.Writer) error { return writeQuestions(w, asked) }, output.Titled("would be removed, oldest first",
		verdictTable(removed)), output.Titled("stays", verdictTable(kept)), output.Titled("why each group's sweep would stop", stops),
		func(w io.Writer) error { return truncated.Write(w, limit) }, silent.Write)
}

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

func approveCommand() cli.Command {
	return cli.Command{
		Name: "retention approve", Summary: "approve removals that retention is holding back",
		Advises: true,
		Detail: `Retention needs an approval to remove data that was already expired when it was imported or
rebuilt. It also needs one after a clock jump, after a stop of more than a day, and if a
retention period was shortened or is less than 6h. To see what is waiting, and why:
skerry retention plan

An approval applies once, to data that has the given retention period and ended before the given
time. The next sweep removes that data. Newer data, and data with other periods, needs another
approval. A period of less than 6h stays approved for as long as it is in use.

A tenant's size limit needs an approval to remove more than the tenant's growth explains. With
-size-limit instead of -period, the tenant's partitions that ended by -until are removed at once,
as far as that limit requires.

` + client.GroupsHelp,
		Setup: setUpApprove,
	}
}

func setUpApprove(set *flag.FlagSet) cli.Action {
	c, g := client.ChangeFlags(set), client.GroupIDFlag(set)
	g.Limit = 1 // this command has no -limit, but the value must be valid
	var period time.Duration
	set.Var(config.Period(&period), "period", "`PERIOD` the retention period to approve, as shown in the plan")
	sizeLimit := set.Uint64("size-limit", 0, "`BYTES` the size limit of -tenant to approve, as shown in the plan")
	until := set.String("until", "", "`TIME` approve data that ended before this time, as shown in the plan")
	tenant := set.String("tenant", "", "`TENANT` approve only for this tenant")
	dry := set.Bool("dry-run", false, "show what would be approved, but change nothing")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		moment, err := time.Parse(time.RFC3339, *until)
		if *sizeLimit > 0 && (err != nil || period != 0 || *tenant == "") {
			return flags.Usagef("give -size-limit, -tenant and -until as they are shown by: skerry retention plan")
		}
		if *sizeLimit == 0 && (err != nil || period <= 0) {
			return flags.Usagef("give -period and -until as they are shown by: skerry retention plan")
		}
		answer, err := client.AskOperator(ctx, c, g, args, adminv1.AdminServiceClient.ApproveRetention, func(ids []uint64) *adminv1.ApproveRetentionRequest {
			approval := &raftlogv1.RetentionApproval{Period: int64(period), Until: moment.UnixNano(), Tenant: *tenant}
			return &adminv1.ApproveRetentionRequest{GroupIds: ids, Approval: approval, DryRun: *dry, SizeLimit: *sizeLimit}
		})
		if err != nil {
			return err
		}
		return writeApproval(std, c, answer, *dry)
	}
}

type questionView struct {
	Period      string   `json:"period"`
	Until       string   `json:"until"`
	Tenants     []string `json:"tenants"`
	TenantCount uint32   `json:"tenant_count"`
	IndexShards uint64   `json:"index_shards"`
	Blocks      uint64   `json:"blocks"`
	ObjectBytes uint64   `json:"object_bytes"`
	Reason      string   `json:"reason"`
	SizeLimit   uint64   `json:"size_limit,omitempty"`
}

func questionViews(questions []*nodev1.RetentionQuestion) []questionView {
	var views []questionView
	for _, q := range questions {
		views = append(views, questionView{
			periodText(q.GetPeriod()), output.Moment(q.GetUntil()), append([]string{}, q.GetTenants()...), q.GetTenantCount(),
			q.GetIndexShards(), q.GetBlocks(), q.GetObjectBytes(), q.GetReason(), q.GetSizeLimit(),
		})
	}
	return views
}

type approvalView struct {
	GroupID  uint64         `json:"group_id"`
	Error    string         `json:"error,omitempty"`
	Approved []questionView `json:"approved"`
}

func writeApproval(std cli.Streams, c *client.Client, answer *adminv1.ApproveRetentionResponse, dry bool) error {
	silent, views, table := client.NewFailedGroups(), []approvalView{}, output.NewGrid("GROUP", "SHARDS", "BLOCKS", "SIZE", "TENANTS")
	for _, group := range answer.GetGroups() {
		approved := group.GetOutcome().GetApproved()
		silent.Record(group.GetGroupId(), group.GetError())
		views = append(views, approvalView{group.GetGroupId(), group.GetError(), append([]questionView{}, questionViews(approved)...)})
		for _, q := range approved {
			table.Row(group.GetGroupId(), output.Thousands(q.GetIndexShards()), output.Thousands(q.GetBlocks()), output.Size(q.GetObjectBytes()),
				tenantsText(q.GetTenants(), q.GetTenantCount()))
		}
	}
	title := "approved"
	if dry {
		title = "would be approved"
	}
	document := struct {
		DryRun bool           `json:"dry_run"`
		Groups []approvalView `json:"groups"`
	}{dry, views}
	return client.Show(std, c, document, func(w io.Writer) error {
		if len(table.Rows) == 0 {
			_, err := fmt.Fprintln(w, "no group is waiting for this approval; see: skerry retention plan")
			return cmp.Or(err, silent.Write(w))
		}
		if _, err := fmt.Fprintf(w, "%s:\n\n", title); err != nil {
			return err
		}
		return output.WriteAll(w, table.Write, silent.Write)
	}, silent.Err())
}

// writeQuestions lists the removals that are waiting for approval, with the commands that approve them. It writes nothing if there
// are none.
func writeQuestions(w io.Writer, questions []*nodev1.RetentionQuestion) error {
	if len(questions) == 0 {
		return nil
	}
	slices.SortStableFunc(questions, func(a, b *nodev1.RetentionQuestion) int { return cmp.Compare(a.GetPeriod(), b.GetPeriod()) })
	table := output.NewGrid("PERIOD", "ENDED BEFORE", "SHARDS", "BLOCKS", "SIZE", "TENANTS", "GROUP", "WHY")
	var commands []string
	for i, q := range questions {
		rule := periodText(q.GetPeriod())
		if q.GetSizeLimit() > 0 {
			rule = "size " + output.Size(q.GetSizeLimit())
		}
		table.Row(rule, untilText(q), output.Thousands(q.GetIndexShards()), output.Thousands(q.GetBlocks()),
			output.Size(q.GetObjectBytes()), tenantsText(q.GetTenants(), q.GetTenantCount()), q.GetGroupId(), output.OneLine(q.GetReason()))
		// Suggest one approval command for each retention period. The groups were queried at slightly different times, so their
		// cutoff times differ. The command uses the earliest cutoff, which is valid for all groups.
		if q.GetSizeLimit() > 0 {
			approve := shell.Command("retention approve -tenant ? -size-limit ? -until ?",
				q.GetTenants()[0], fmt.Sprint(q.GetSizeLimit()), untilText(q))
			commands = append(commands, approve+"\n")
		} else if i == 0 || q.GetPeriod() != questions[i-1].GetPeriod() {
			commands = append(commands, shell.Command("retention approve -period ? -until ?", periodText(q.GetPeriod()), first(questions[i:]))+"\n")
		}
	}
	return output.WriteAll(w, output.Titled("waits for approval", table), func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "\nto approve the removal:\n\n%s", strings.Join(commands, ""))
		return err
	})
}

// first returns the earliest cutoff time among the pending approvals that have the same retention period as questions[0].
func first(questions []*nodev1.RetentionQuestion) string {
	until := questions[0].GetUntil()
	for _, q := range questions {
		if q.GetPeriod() == questions[0].GetPeriod() {
			until = min(until, q.GetUntil())
		}
	}
	return time.Unix(0, until).UTC().Format(time.RFC3339)
}

func periodText(nanoseconds int64) string {
	period := time.Duration(nanoseconds)
	return config.Period(&period).String()
}

func tenantsText(names []string, count uint32) string {
	if len(names) == 0 {
		return "-"
	}
	text := strings.Join(names, ", ")
	if more := int(count) - len(names); more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return output.OneLine(text)
}
