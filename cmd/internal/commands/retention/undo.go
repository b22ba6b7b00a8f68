package retention

import (
	"context"
	"flag"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/recoverycli"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/repair"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

func undoCommand() cli.Command {
	return cli.Command{
		Name: "retention undo", Summary: "restore data that retention removed in the last 24 hours",
		Advises: true, Required: cli.NeedsBucket,
		Detail: `The objects of data that retention removed are kept for 24 hours. This command cancels their
deletion, and adds their blocks back to the index from the objects' footers. It skips the same
blocks as skerry rebuild. The command reads the bucket directly, so it needs the storage
settings of the nodes. After an interruption, run it again.

First correct the retention period or the clock that caused too much to be removed. Data that is
still past its retention period is removed again once you approve the removal; see:
skerry retention plan
`,
		Setup: setUpUndo,
	}
}

func setUpUndo(set *flag.FlagSet) cli.Action {
	scan := recoverycli.ScanFlags(set)
	set.Lookup("since").Usage = "`TIME` undo removals since this time, such as -2h or 2026-01-31T00:00:00Z"
	set.Lookup("tenant").Usage = "`TENANT` undo only this tenant's removals, so that other tenants' limits keep working"
	dryRun := set.Bool("dry-run", false, "only show how many removed shards could be restored")
	var overlapping rebuild.Decision
	recoverycli.OverlappingFlag(set, &overlapping)
	return func(ctx context.Context, std cli.Streams, args []string) error {
		now := time.Now()
		since, err := timearg.Parse(scan.Since, now)
		if err != nil || !since.Before(now) {
			return flags.Usagef("give -since, the time of the earliest removal to undo, such as -since -2h")
		}
		if _, err := scan.Store(); err != nil {
			return err
		}
		return scan.Show(std, args, func(c *recovery.Client) (*recovery.ScanReport, error) {
			return repair.UndoRetention(ctx, c, repair.UndoOptions{
				Since: since, DryRun: *dryRun, Overlapping: overlapping, Scan: scan.Open,
				Tenant: set.Lookup("tenant").Value.String(),
				Cancelled: func(answer *adminv1.UndoRetentionResponse) error {
					return writeUndone(std, scan.Client, answer, *dryRun)
				},
			})
		})
	}
}

// writeUndone prints how many removed index shards keep their objects because the deletion was cancelled.
func writeUndone(std cli.Streams, c *client.Client, answer *adminv1.UndoRetentionResponse, dry bool) error {
	silent, kept, late := client.NewFailedGroups(), uint64(0), uint64(0)
	for _, group := range answer.GetGroups() {
		silent.Record(group.GetGroupId(), group.GetError())
		kept += group.GetOutcome().GetIndexShards()
		late += group.GetOutcome().GetLate()
	}
	verb := "kept"
	if dry {
		verb = "could be kept"
	}
	text := fmt.Sprintf("objects of %s %s\n", output.Plural(kept, "removed shard"), verb)
	if late > 0 {
		text += fmt.Sprintf("too late to restore %s: the objects will be deleted together with those of earlier removals\n",
			output.Plural(late, "removed shard"))
	}
	err := output.WriteAll(std.Err, output.Text(text), silent.Write)
	if err != nil || !dry {
		return err
	}
	// A dry run does not scan the bucket, so it has no other report.
	return client.Show(std, c, operation.PreviewOf(dry, kept > 0), output.Text(""), nil)
}
