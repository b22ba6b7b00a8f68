// Package backups has the commands that make backups, and that restore a cluster from a backup or from its surviving nodes.
package backups

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/build"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/output"
	"github.com/skerrydb/skerry/cmd/internal/commands/bucket"
	"github.com/skerrydb/skerry/cmd/internal/config"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

const placesHelp = `A PLACE is a folder, or s3://BUCKET/PREFIX (also gcs://, azure://, swift://, cos://) with the
endpoint and credentials of the -storage flags. A BACKUP is PLACE/ID, or just a PLACE, which
selects the newest backup there.
`

// Commands returns the backup, restore and recover commands.
func Commands() []cli.Command {
	return []cli.Command{
		{Name: "backup", Summary: "save the index of a running cluster, or the data of a stopped node", Setup: setUpBackup,
			Detail: `The data passes through this command, so a folder means one on this machine. The command writes
only the tables (data files) that PLACE does not have yet, and verifies all tables by reading them
back. It requires the role operate. To schedule backups: skerry settings set backup-to=PLACE

With -data-dir the command saves the store of a stopped node, even one that cannot start. It
does not modify the directory, needs no Raft log, and reports what the backup is missing.

` + placesHelp},
		{Name: "backup list", Args: "PLACE", Summary: "list backups", Detail: placesHelp, Setup: looking("PLACE", list)},
		{Name: "backup show", Args: "BACKUP", Summary: "show what a backup holds", Detail: placesHelp, Setup: looking("BACKUP", show)},
		{Name: "backup verify", Args: "BACKUP", Summary: "read all of a backup, and compare it with its checksums", Detail: placesHelp,
			Setup: looking("BACKUP", verify)},
		{Name: "backup remove", Args: "PLACE/ID", Summary: "delete a backup, and those of its files that no other backup uses", Detail: placesHelp,
			Setup: looking("PLACE/ID", remove)},
		{Name: "restore", Summary: "make a data directory for skerry serve from a backup", Detail: restoreHelp + placesHelp, Setup: setUpRestore},
		{Name: "restore finish", Summary: "complete a restore without running the rebuild command", Detail: finishHelp, Setup: setUpFinish},
		{Name: "recover", Args: "[GROUP...]", Summary: "recover a cluster, or some groups, after the loss of a majority", Detail: recoverHelp, Setup: setUpRecover},
	}
}

func setUpBackup(set *flag.FlagSet) cli.Action {
	c, places := client.Flags(set), backup.Places(config.PlaceFlags(set))
	to := set.String("to", "", "`PLACE` where to write the backup")
	dataDir := set.String("data-dir", "", "`DIR` data directory of a stopped node, to save instead of a running cluster")
	force := set.Bool("force", false, "with -data-dir: skip groups that cannot be read")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) > 0 || *to == "" {
			return flags.Usagef("want -to PLACE, and no argument")
		}
		if *force && *dataDir == "" {
			return flags.Usagef("-force can be used only with -data-dir")
		}
		began := time.Now()
		if *dataDir != "" {
			b, err := saveStopped(ctx, std, *dataDir, func() (backup.Store, error) { return places.Create(*to) }, *force)
			if err != nil {
				return err
			}
			return showSaved(std, c, b, began)
		}
		return operating(ctx, c, func(o bucket.Operator, m *clusterv1.RangeMap) error {
			store, err := places.Create(*to)
			if err != nil {
				return err
			}
			b, err := take(ctx, std, store, backup.Options{Reach: backup.Through(o.Admin), Map: o.Map})
			if err != nil {
				return err
			}
			if m.GetCluster().Supports(clusterv1.FeatureBackups) {
				if _, err := o.Operate(ctx, b.Recording()); err != nil {
					fmt.Fprintln(std.Err, "note: the backup is complete, but the cluster has no record of it:", output.OneLine(err.Error()))
				}
			}
			return showSaved(std, c, b, began)
		})
	}
}

func showSaved(std cli.Streams, c *client.Client, b backup.Backup, began time.Time) error {
	v := viewOf(b)
	return client.Show(std, c, v, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "%s: %s saved and read back in %s; %s stored, %s of it new\n", output.OneLine(b.Name()), output.Plural(v.Blocks, "block"),
			output.Roughly(time.Since(began)), output.Size(v.StoredBytes), output.Size(v.NewBytes))
		return err
	}, nil)
}

// operating connects to the router and fetches the range map. It passes an Operator and the map to the given function.
func operating(ctx context.Context, c *client.Client, do func(bucket.Operator, *clusterv1.RangeMap) error) error {
	conn, err := c.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	o := bucket.NewOperator(c, conn)
	m, err := o.Map(ctx)
	if err != nil {
		return err
	}
	return do(o, m)
}

func take(ctx context.Context, std cli.Streams, store backup.Store, options backup.Options) (b backup.Backup, err error) {
	var notes []string
	unreadable := options.Unreadable
	options.Unreadable = func(group uint64, why error) {
		notes = append(notes, fmt.Sprintf("a replica of group %d cannot be read, and was skipped: %v", group, why))
		if unreadable != nil {
			unreadable(group, why)
		}
	}
	err = cli.ShowProgress(std, func(progress backup.Progress) error {
		options.Version, options.Progress = build.Read().Version, progress
		b, err = store.Take(ctx, options)
		return err
	})
	if errors.Is(err, backup.ErrFull) {
		return b, fmt.Errorf("no backup was made: %w; free some space at the backup destination, or choose another destination", err)
	}
	if err != nil {
		return b, fmt.Errorf("no backup was made: %w; a retry reuses the tables that were written", interrupted(ctx, err))
	}
	for _, note := range notes {
		fmt.Fprintln(std.Err, "note:", output.OneLine(note))
	}
	return b, nil
}

// interrupted returns client.ErrInterrupted if a signal cancelled ctx, and err otherwise.
func interrupted(ctx context.Context, err error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return client.ErrInterrupted
	}
	return err
}
