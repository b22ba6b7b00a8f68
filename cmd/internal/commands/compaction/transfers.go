package compaction

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func transfersCommand() cli.Command {
	return cli.Command{
		Name: "transfers", Summary: "list compacted blocks that are waiting to move to their tenants' groups",
		Detail: `Blocks that are compacted from segments move from the stream's group (GROUP) to their tenant's
group (TO), normally within moments. Until then, queries find them in the stream's group. WHY
is the last error. Without an error, the transfer is in flight or queued behind others.

` + client.GroupsHelp,
		Setup: setUpTransfers,
	}
}

func setUpTransfers(set *flag.FlagSet) cli.Action {
	c := client.Flags(set)
	g := client.GroupListFlags(set)
	return func(ctx context.Context, std cli.Streams, args []string) error {
		answer, err := client.AskOperator(ctx, c, g, args, adminv1.AdminServiceClient.TransferStatus, func(ids []uint64) *adminv1.TransferStatusRequest {
			return &adminv1.TransferStatusRequest{GroupIds: ids, Limit: uint32(g.Limit)}
		})
		if err != nil {
			return err
		}
		view := newTransfersView(answer)
		return client.Show(std, c, view, func(w io.Writer) error { return writeTransfers(w, view, answer, g.Limit) }, view.silent.Err())
	}
}

// transfersView is the output of skerry transfers. The order of its fields is part of the JSON output format.
type transfersView struct {
	Now       string               `json:"now,omitempty"`
	Transfers uint64               `json:"transfers"`
	Blocks    uint64               `json:"blocks"`
	Groups    []groupTransfersView `json:"groups"`
	silent    *client.FailedGroups
}

type groupTransfersView struct {
	GroupID   uint64       `json:"group_id"`
	Error     string       `json:"error,omitempty"`
	Transfers uint64       `json:"transfers"`
	Blocks    uint64       `json:"blocks"`
	Oldest    string       `json:"oldest,omitempty"`
	Outboxes  []outboxView `json:"outboxes"`
	Truncated bool         `json:"truncated"`
	// OldestOnly means that Outboxes counts only each stream's oldest transfers.
	OldestOnly bool `json:"oldest_only,omitempty"`
	// The segments of FullStreams are not compacted. StoppedTenants lists the first of the tenants that have data in them.
	FullStreams        []uint32 `json:"full_streams,omitempty"`
	StoppedTenants     []string `json:"stopped_tenants,omitempty"`
	StoppedTenantCount uint64   `json:"stopped_tenant_count,omitempty"`
}

type outboxView struct {
	Stream    uint32 `json:"stream"`
	Tenant    string `json:"tenant"`
	Transfers uint64 `json:"transfers"`
	Blocks    uint64 `json:"blocks"`
	Oldest    string `json:"oldest,omitempty"`
	// ToGroupID is 0 if the destination is unknown.
	ToGroupID uint64 `json:"to_group_id"`
	Error     string `json:"error,omitempty"`
}

func newTransfersView(answer *adminv1.TransferStatusResponse) transfersView {
	view := transfersView{Now: output.Moment(answer.GetNow()), Groups: []groupTransfersView{}, silent: client.NewFailedGroups()}
	for _, group := range answer.GetGroups() {
		status := group.GetStatus()
		view.silent.Record(group.GetGroupId(), group.GetError())
		view.Transfers += status.GetTransfers()
		view.Blocks += status.GetBlocks()
		g := groupTransfersView{
			GroupID: group.GetGroupId(), Error: group.GetError(), Transfers: status.GetTransfers(), Blocks: status.GetBlocks(),
			Oldest: output.Moment(status.GetOldest()), Outboxes: []outboxView{}, Truncated: status.GetTruncated(),
			OldestOnly: status.GetOldestOnly(), FullStreams: status.GetFull().GetStreams(),
			StoppedTenants: status.GetFull().GetTenants(), StoppedTenantCount: status.GetFull().GetTenantCount(),
		}
		for i, o := range status.GetOutboxes() {
			g.Outboxes = append(g.Outboxes, outboxView{
				o.GetStream(), o.GetTenant(), o.GetTransfers(), o.GetBlocks(), output.Moment(o.GetOldest()), destination(group, i), o.GetError(),
			})
		}
		view.Groups = append(view.Groups, g)
	}
	return view
}

// destination returns the group that an outbox sends to, or 0 if that is unknown.
func destination(group *adminv1.GroupTransfers, outbox int) uint64 {
	if to := group.GetDestinations(); outbox < len(to) {
		return to[outbox]
	}
	return 0
}

func groupText(id uint64) string {
	if id == 0 {
		return ""
	}
	return fmt.Sprint(id)
}

func writeTransfers(w io.Writer, view transfersView, answer *adminv1.TransferStatusResponse, limit uint) error {
	var truncated client.TruncatedGroups
	var oldest int64
	groups := output.NewGrid("GROUP", "TRANSFERS", "BLOCKS", "OLDEST")
	type row struct {
		*nodev1.OutboxInfo
		from, to uint64
	}
	var rows []row
	for _, group := range answer.GetGroups() {
		status := group.GetStatus()
		truncated.Note(group.GetGroupId(), status.GetTruncated())
		if status.GetTransfers() == 0 {
			continue
		}
		groups.Row(group.GetGroupId(), output.Thousands(status.GetTransfers()), output.Thousands(status.GetBlocks()), output.Age(answer.GetNow(), status.GetOldest()))
		if at := status.GetOldest(); at != 0 && (oldest == 0 || at < oldest) {
			oldest = at
		}
		for i, o := range status.GetOutboxes() {
			rows = append(rows, row{o, group.GetGroupId(), destination(group, i)})
		}
	}
	slices.SortStableFunc(rows, func(a, b row) int { return cmp.Compare(a.GetOldest(), b.GetOldest()) })
	table := output.NewGrid("AGE", "STREAM", "TENANT", "TRANSFERS", "BLOCKS", "GROUP", "TO", "WHY")
	for _, r := range rows {
		table.Row(output.Age(answer.GetNow(), r.GetOldest()), r.GetStream(), r.GetTenant(), output.Thousands(r.GetTransfers()), output.Thousands(r.GetBlocks()),
			r.from, groupText(r.to), output.OneLine(r.GetError()))
	}
	summary, atLeast := "no transfers waiting", ""
	if view.Transfers > 0 {
		if view.silent.Err() != nil {
			atLeast = "at least "
		}
		summary = fmt.Sprintf("%s%s with %s waiting, the oldest for %s", atLeast, output.Plural(view.Transfers, "transfer"),
			output.Plural(view.Blocks, "block"), output.Age(answer.GetNow(), oldest))
	}
	return output.WriteAll(w, output.Text(summary+"\n"), output.Titled("by group", groups),
		output.Titled("outboxes (queues of transfers), oldest first", table),
		output.Text(largeOutboxes(answer)), truncated.Advice(limit), view.silent.Write)
}

// largeOutboxes says which groups have counted only some transfers, and whose compaction has stopped.
func largeOutboxes(answer *adminv1.TransferStatusResponse) string {
	var notes string
	for _, group := range answer.GetGroups() {
		if group.GetStatus().GetOldestOnly() {
			notes += fmt.Sprintf("\nThe outboxes of group %d count only each stream's oldest transfers; the group's totals are exact.\n",
				group.GetGroupId())
		}
		if full := group.GetStatus().GetFull(); full != nil {
			notes += fmt.Sprintf("\nGroup %d has full outboxes. Compaction has stopped in %s, for these tenants: %s\n",
				group.GetGroupId(), full.StreamNames(), full.TenantNames())
		}
	}
	return notes
}
