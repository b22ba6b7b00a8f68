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

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/internal/bytesize"
	"github.com/skerrydb/skerry/internal/shell"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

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

A tenant's size limit needs an approval to remove more than the tenant's growth explains. -plan
approves those removals that a plan has shown, for all its tenants, and no others. A plan is valid
for an hour. With -size-limit instead of -period, one tenant's partitions that ended by -until are
approved. In both cases the data is removed at once, as far as the limit still requires.

` + client.GroupsHelp,
		Setup: setUpApprove,
	}
}

func setUpApprove(set *flag.FlagSet) cli.Action {
	c, g := withPlanTimeout(set, client.ChangeFlags(set)), client.GroupIDFlag(set)
	var period time.Duration
	set.Var(config.Period(&period), "period", "`PERIOD` the retention period to approve, as shown in the plan")
	sizeLimit := set.Uint64("size-limit", 0, "`BYTES` the size limit of -tenant to approve, as shown in the plan")
	until := set.String("until", "", "`TIME` approve data that ended before this time, as shown in the plan")
	tenant := set.String("tenant", "", "`TENANT` approve only for this tenant")
	plan := set.String("plan", "", "`ID` approve the removals for size limits that this plan has shown")
	dry := set.Bool("dry-run", false, "show what would be approved, but change nothing")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		moment, err := timearg.Parse(*until, time.Now())
		approval := &raftlogv1.RetentionApproval{Period: int64(period), Until: moment.UnixNano(), Tenant: *tenant}
		switch {
		case *plan != "" && (*until != "" || *tenant != "" || period != 0 || *sizeLimit > 0):
			return flags.Usagef("give -plan alone; to approve one tenant, use the id of: skerry retention plan -tenant TENANT")
		case *plan != "":
			approval = nil
		case *sizeLimit > 0 && (err != nil || period != 0 || *tenant == ""):
			return flags.Usagef("give -size-limit, -tenant and -until as they are shown by: skerry retention plan")
		case *sizeLimit == 0 && (err != nil || period <= 0):
			return flags.Usagef("give -period and -until as they are shown by: skerry retention plan")
		}
		answer, err := client.AskOperator(ctx, c, g, args, adminv1.AdminServiceClient.ApproveRetention, func(ids []uint64) *adminv1.ApproveRetentionRequest {
			return &adminv1.ApproveRetentionRequest{GroupIds: ids, Approval: approval, DryRun: *dry, SizeLimit: *sizeLimit, PlanId: *plan}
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
		operation.Preview
	}{dry, views, operation.PreviewOf(dry, len(table.Rows) > 0)}
	return client.Show(std, c, document, func(w io.Writer) error {
		if len(table.Rows) == 0 {
			return output.WriteAll(w, output.Text("no group is waiting for this approval; see: skerry retention plan\n"), silent.Write)
		}
		return output.WriteAll(w, output.Text(title+":\n\n"), table.Write, silent.Write)
	}, silent.Err())
}

// writeQuestions lists the removals that are waiting for approval, with the commands that approve them. It writes nothing if there
// are none. With the id of the plan, one command approves all removals for size limits.
func writeQuestions(w io.Writer, questions []*nodev1.RetentionQuestion, planID string) error {
	if len(questions) == 0 {
		return nil
	}
	table := questionTable(questions)
	var commands []string
	if planID != "" {
		commands = append(commands, shell.Command("retention approve -plan ?", planID)+"\n")
	}
	for i, q := range questions {
		// Suggest one approval command for each retention period. The groups were queried at slightly different times, so their
		// cutoff times differ. The command uses the earliest cutoff, which is valid for all groups.
		switch {
		case bySize(q) && planID != "":
		case bySize(q):
			approve := shell.Command("retention approve -tenant ? -size-limit ? -until ?",
				q.GetTenants()[0], fmt.Sprint(q.GetSizeLimit()), untilText(q))
			commands = append(commands, approve+"\n")
		case i == 0 || q.GetPeriod() != questions[i-1].GetPeriod():
			commands = append(commands, shell.Command("retention approve -period ? -until ?", periodText(q.GetPeriod()), first(questions[i:]))+"\n")
		}
	}
	return output.WriteAll(w, output.Titled("waits for approval", table),
		output.Text("\nfirst rule out a wrong period, size limit or clock; to approve the removal:\n\n"+strings.Join(commands, "")))
}

// questionTable sorts the questions by period, and lists them.
func questionTable(questions []*nodev1.RetentionQuestion) *output.Grid {
	slices.SortStableFunc(questions, func(a, b *nodev1.RetentionQuestion) int { return cmp.Compare(a.GetPeriod(), b.GetPeriod()) })
	table := output.NewGrid("PERIOD", "ENDED BEFORE", "SHARDS", "BLOCKS", "SIZE", "TENANTS", "GROUP", "WHY")
	for _, q := range questions {
		rule := periodText(q.GetPeriod())
		if q.GetSizeLimit() > 0 {
			rule = "size " + bytesize.Format(int64(q.GetSizeLimit()))
		}
		table.Row(rule, untilText(q), output.Thousands(q.GetIndexShards()), output.Thousands(q.GetBlocks()),
			output.Size(q.GetObjectBytes()), tenantsText(q.GetTenants(), q.GetTenantCount()), q.GetGroupId(), output.OneLine(q.GetReason()))
	}
	return table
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
	return config.Period(new(time.Duration(nanoseconds))).String()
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
