package backups

import (
	"context"
	"flag"
	"fmt"
	"net"
	"path/filepath"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/recoverycli"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/localnode"
	"github.com/skerrydb/skerry/internal/events"
)

const restoreHelp = `The data directory must be new or empty. It will hold a single-node cluster with a new id. A
server refuses to start on it until the restore is complete. Run the command as the server's
user, who must own the files. To restore to several nodes:
skerry init -nodes HOST:PORT,... -restore BACKUP

` + recoverycli.TakeOverHelp + `
`

func setUpRestore(set *flag.FlagSet) cli.Action {
	takeOver, places := recoverycli.TakeOverFlags(set)
	for _, name := range []string{"retention-period", "retention-max-stored-bytes", "runtime-config.file", "metastore.index.cleanup-interval"} {
		set.String(name, "", "`VALUE` has no effect: the bucket records what retention has removed")
	}
	format := client.FormatFlag(set)
	from := set.String("from", "", "`BACKUP` the backup to restore")
	dir := set.String("data-dir", "./data", "`DIR` the data directory to create")
	groups := set.Int("groups", 0, "`N` number of data groups, 1 to 1024; 0 means as many as the backed-up cluster had")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) > 0 || *from == "" || *dir == "" {
			return flags.Usagef("want -from BACKUP and -data-dir DIR, and no argument")
		}
		if *groups < 0 || *groups > 1024 {
			return flags.Usagef("-groups is %d: want 1 to 1024", *groups)
		}
		t, err := takeOver()
		if err != nil {
			return err
		}
		listener, err := net.Listen("tcp", "127.0.0.1:0") // Raft needs an address, even for a single node
		if err == nil {
			err = listener.Close()
		}
		if err != nil {
			return fmt.Errorf("nothing was restored: %w", err)
		}
		return client.Narrate(std, format, func(std cli.Streams) (any, error) {
			b, err := recoverycli.Client(&client.Client{}, places, std).RestoreDir(ctx, recovery.DirOptions{
				From: *from, Dir: *dir, Groups: *groups, TakeOver: t,
				Founder: localnode.Founder{RaftAddress: listener.Addr().String()},
			})
			if err != nil {
				return nil, err
			}
			history := events.New()
			history.Keep("skerry restore", filepath.Join(*dir, events.Folder))
			_ = history.Record(events.Data.New(events.General, "restored a backup", nil)) // The data is complete without it.
			return map[string]any{"backup": viewOf(b), "data_dir": *dir, "taken_over": t.Bucket != nil}, nil
		})
	}
}

const finishHelp = `skerry rebuild completes a restore automatically. Use this command only if the old cluster neither
added, compacted nor deleted anything after the backup, so that the index need not be reconciled
with the bucket. Otherwise compaction will find source blocks whose objects are gone, and newer
blocks will stay missing. The command refuses if the bucket has the record of a deletion that the
index lacks.

This command does not make the cluster the owner of the bucket. For that, run:
skerry dlq take-over
`

func setUpFinish(set *flag.FlagSet) cli.Action {
	c := client.Flags(set)
	return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
		outcome, err := recoverycli.Client(c, nil, std).FinishRestore(ctx)
		if err != nil {
			return err
		}
		return look{std: std, format: c.Format}.say(map[string]string{"outcome": outcome}, "%s", outcome)
	})
}
