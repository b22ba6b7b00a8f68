package blocks

import (
	"context"
	"errors"
	"flag"
	"io"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/recoverycli"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/repair"
	"github.com/skerrydb/skerry/storage/objects"
)

func blockRemoveCommand() cli.Command {
	return cli.Command{
		Name: "block remove", Args: "BLOCK...", Summary: "take lost or corrupt blocks out of the index",
		Required: cli.NeedsBucket,
		Detail: blocksHelp + `
Queries no longer find the blocks' profiles. A segment holds profiles of many tenants. If the index
lacks one of the blocks, nothing is changed. The nodes record each removal in the bucket, so that
restores and rebuilds leave the block out, and this command skips it. The command refuses while
a node's storage settings differ from the segment-writers' (the finding bucket-differs), because
healthy blocks then look lost.

By default the objects are kept, and compaction jobs that use the blocks are cancelled. With the
nodes' -storage settings or -config.file the command says whether each object exists, has its size
and a readable footer, and whether skerry rebuild would bring the block back. With -delete-object
compaction-workers delete the objects after the deletion delay, and a block stays while a job uses it.

Retention collects kept objects later: segments after the longest period of any tenant, and other
blocks with their tenant's data of that time. With unlimited retention they stay.

The command requires the role operate; -dry-run only the role read.
`,
		Setup: setUpBlockRemove,
	}
}

func setUpBlockRemove(set *flag.FlagSet) cli.Action {
	c, parse, store := client.ChangeFlags(set, client.FormatCSV), blockFlags(set), config.ObjectFlags(set)
	var options repair.RemoveOptions
	set.BoolVar(&options.DeleteObjects, "delete-object", false, "also have the objects deleted; this cannot be undone")
	set.BoolVar(&options.DryRun, "dry-run", false, "only show what would be removed")
	sure := set.String("confirm", "", "`WORD` confirm the removal by passing -confirm remove")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		lists, err := parse(args)
		if err != nil {
			return err
		}
		if *sure != "remove" && !options.DryRun {
			return flags.Usagef("queries will lack the profiles of these blocks: check with -dry-run first, then add -confirm remove")
		}
		settings, err := store()
		if err == nil {
			options.Bucket, err = objects.Open(settings, prometheus.NewRegistry())
		}
		if err != nil && !errors.Is(err, config.ErrNoStore) {
			return err
		}
		all, err := repair.RemoveBlocks(ctx, recoverycli.Client(c, nil, std), lists, options)
		if all == nil {
			return err
		}
		document := struct {
			Blocks []*recovery.Removal `json:"blocks"`
			operation.Preview
		}{all, operation.PreviewOf(options.DryRun, len(all) > 0)}
		return client.Show(std, c, document, func(w io.Writer) error { return writeRemovals(w, all, options) }, err)
	}
}

const keptText = "no object is deleted now, but retention collects them later: segments after the longest period of " +
	"any tenant, and blocks with their tenant's data of that time; copy what you want to keep"

func writeRemovals(w io.Writer, all []*recovery.Removal, options repair.RemoveOptions) error {
	table := output.NewGrid("OBJECT", "SIZE", "IN THE BUCKET", "WOULD A REBUILD BRING IT BACK")
	verb, fate, bytes := "removed", keptText, uint64(0)
	for _, r := range all {
		if r.Removed || options.DryRun {
			table.Row(r.Object, output.Bytes(r.Bytes), r.State, r.Rebuild)
			bytes += r.Bytes
		}
	}
	if len(table.Rows) == 0 {
		return nil
	}
	if options.DeleteObjects {
		fate = "compaction-workers delete the objects after the deletion delay"
	}
	if options.DryRun {
		verb = "with -confirm remove instead of -dry-run, this removes"
	}
	return output.WriteAll(w, table.Write, output.Textf("\n%s %s (%s) from the index; %s\n",
		verb, output.Plural(uint64(len(table.Rows)), "block"), output.Size(bytes), fate))
}
