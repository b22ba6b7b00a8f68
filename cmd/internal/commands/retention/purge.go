package retention

import (
	"context"
	"flag"
	"fmt"
	"io"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func purgeCommand() cli.Command {
	return cli.Command{
		Name: "retention purge", Args: "TENANT", Summary: "make room now: delete the objects that retention keeps for an undo",
		Detail: `The objects of data that retention has removed stay in the bucket for 24 hours. This command ends
that wait for one tenant, so skerry retention undo can no longer bring the data back. Workers
delete the objects 15 to 45 minutes after their removal from the index, or at once if that is over.
It removes nothing from the index, and later removals wait for 24 hours again.
`,
		Setup: setUpPurge,
	}
}

func setUpPurge(set *flag.FlagSet) cli.Action {
	c := client.ChangeFlags(set)
	confirm := set.String("confirm", "", "`TENANT` the tenant's name again, to confirm that the removals can no longer be undone")
	dryRun := set.Bool("dry-run", false, "show how many removals would become final, but change nothing")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) != 1 || args[0] == "" {
			return flags.Usagef("give one tenant")
		}
		if !*dryRun && *confirm != args[0] {
			return flags.Usagef("a purge gives up the undo of the tenant's removed data: " +
				"repeat the tenant's name with -confirm, or use -dry-run")
		}
		request := &nodev1.PurgeRetainedRequest{Tenant: args[0], DryRun: *dryRun}
		response, err := client.AskAdmin(ctx, c, adminv1.AdminServiceClient.PurgeRetained, request)
		if err != nil {
			return err
		}
		view := struct {
			DryRun     bool   `json:"dry_run"`
			Tombstones uint64 `json:"tombstones"`
			operation.Preview
		}{DryRun: *dryRun}
		silent := client.NewFailedGroups()
		for _, group := range response.GetGroups() {
			silent.Record(group.GetGroupId(), group.GetError())
			view.Tombstones += group.GetOutcome().GetIndexShards()
		}
		view.Preview = operation.PreviewOf(*dryRun, view.Tombstones > 0)
		return client.Show(std, c, view, func(w io.Writer) error {
			text := "workers now delete the objects of %s, which can no longer be undone\n"
			if *dryRun {
				text = "workers would delete the objects of %s, which could then no longer be undone; " +
					"see them with: skerry tombstones list\n"
			}
			fmt.Fprintf(w, text, output.Plural(view.Tombstones, "removal"))
			return silent.Write(w)
		}, silent.Err())
	}
}
