package retention

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/output"
	"github.com/skerrydb/skerry/cmd/internal/cli/timearg"
	"github.com/skerrydb/skerry/cmd/internal/commands/bucket"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

func undoCommand() cli.Command {
	return cli.Command{
		Name: "retention undo", Summary: "restore data that retention removed in the last 24 hours",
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
	scan := bucket.ScanFlags(set)
	set.Lookup("since").Usage = "`TIME` undo removals since this time, such as -2h or 2026-01-31T00:00:00Z"
	set.Lookup("tenant").Usage = "`TENANT` restore only this tenant's blocks and segments; the deletion of objects is still cancelled for all tenants"
	dryRun := set.Bool("dry-run", false, "only show how many removed shards could be restored")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		now := time.Now()
		since, err := timearg.Parse(scan.Since(), now)
		if err != nil || !since.Before(now) {
			return flags.Usagef("give -since, the time of the earliest removal to undo, such as -since -2h")
		}
		if err := scan.CheckSettings(); err != nil {
			return err
		}
		undo, oneGroup := adminv1.AdminServiceClient.UndoRetention, &client.GroupFlags{Limit: 1}
		answer, err := client.AskOperator(ctx, scan.OperatorClient(), oneGroup, args, undo, func([]uint64) *adminv1.UndoRetentionRequest {
			return &adminv1.UndoRetentionRequest{Since: since.UnixNano(), DryRun: *dryRun}
		})
		if err != nil {
			return err
		}
		silent, err := writeUndone(std.Err, answer, *dryRun)
		if err != nil || *dryRun {
			return errors.Join(err, silent)
		}
		return errors.Join(silent, scan.Rebuild(ctx, std, oldestUndone(answer))) // not from -since: blocks are older than their removal
	}
}

// writeUndone prints how many removed index shards keep their objects because the deletion was cancelled. The first result is an
// error that is set if some groups did not respond.
func writeUndone(w io.Writer, answer *adminv1.UndoRetentionResponse, dry bool) (incomplete, err error) {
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
	if _, err := fmt.Fprintf(w, "objects of %s %s\n", output.Plural(kept, "removed shard"), verb); err != nil {
		return nil, err
	}
	if late > 0 {
		if _, err := fmt.Fprintf(w, "too late to restore %s: the objects will be deleted together with those of earlier removals\n",
			output.Plural(late, "removed shard")); err != nil {
			return nil, err
		}
	}
	return silent.Err(), silent.Write(w)
}

// oldestUndone returns the time from which the bucket must be scanned. That time may be unknown, for example when an interrupted
// undo is repeated. The result is then the zero time, so the whole bucket is scanned.
func oldestUndone(answer *adminv1.UndoRetentionResponse) time.Time {
	oldest := uint64(0)
	for _, group := range answer.GetGroups() {
		if group.GetError() != "" {
			return time.Time{}
		}
		if at := group.GetOutcome().GetOldest(); at > 0 && (oldest == 0 || at < oldest) {
			oldest = at
		}
	}
	if oldest == 0 {
		return time.Time{}
	}
	return time.Unix(int64(oldest), 0)
}
