// Package backups has the commands that make backups, and that restore a cluster from a backup or from its surviving nodes.
package backups

import (
	"context"
	"flag"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/recoverycli"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/localnode"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

const placesHelp = `A LOCATION is a directory, or s3://BUCKET/PREFIX (also gcs://, azure://, swift://, cos://)
with the endpoint and credentials of the -storage flags. A BACKUP is LOCATION/ID, or just a
LOCATION, which selects the newest backup there.
`

// Commands returns the backup, restore and recover commands.
func Commands() []cli.Command {
	return []cli.Command{
		{Name: "backup", Summary: "save the index of a running cluster, or the data of a stopped node", Setup: setUpBackup,
			Offline: "-data-dir",
			Detail: `The data passes through this command, so a directory means one on this machine. The command
writes only the tables (data files) that LOCATION does not have yet, and verifies all tables by
reading them back. It requires the role operate. To schedule backups:
  skerry settings set backup-to=LOCATION

With -data-dir the command saves the store of a stopped node, even one that cannot start. It
does not modify the directory, needs no Raft log, and reports what the backup is missing.

` + placesHelp},
		{Name: "backup list", Args: "LOCATION", Summary: "list backups", Detail: placesHelp, Setup: looking("LOCATION", list, client.FormatCSV)},
		{Name: "backup show", Args: "BACKUP", Summary: "show what a backup holds", Detail: placesHelp, Setup: looking("BACKUP", show)},
		{Name: "backup verify", Args: "BACKUP", Summary: "read all of a backup, and compare it with its checksums", Detail: placesHelp,
			Setup: looking("BACKUP", verify)},
		{Name: "backup remove", Args: "LOCATION/ID", Summary: "delete a backup, and those of its files that no other backup uses", Detail: placesHelp,
			Setup: setUpRemove},
		{Name: "restore", Summary: "make a data directory for skerry serve from a backup", Detail: restoreHelp + placesHelp, Setup: setUpRestore},
		{Name: "restore finish", Summary: "complete a restore without running the rebuild command", Detail: finishHelp, Setup: setUpFinish},
		{Name: "recover", Args: "[GROUP...]", Summary: "recover a cluster, or some groups, after the loss of a quorum",
			Detail: recoverHelp, Offline: "-from", Setup: setUpRecover},
	}
}

func setUpBackup(set *flag.FlagSet) cli.Action {
	c, places := client.Flags(set), backup.Places(config.PlaceFlags(set))
	to := set.String("to", "", "`LOCATION` where to write the backup")
	dataDir := set.String("data-dir", "", "`DIR` data directory of a stopped node, to save instead of a running cluster")
	force := set.Bool("force", false, "with -data-dir: skip groups that cannot be read")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) > 0 || *to == "" {
			return flags.Usagef("want -to LOCATION, and no argument")
		}
		if *force && *dataDir == "" {
			return flags.Usagef("-force can be used only with -data-dir")
		}
		began := time.Now()
		var b backup.Backup
		var err error
		if r := recoverycli.Client(c, places, std); *dataDir != "" {
			var node recovery.StoppedNode
			if node, err = localnode.OpenStopped(*dataDir); err != nil {
				return err
			}
			b, err = r.BackUpStopped(ctx, node, *to, *force)
		} else {
			b, err = r.BackUp(ctx, *to)
		}
		if err != nil {
			return err
		}
		return showSaved(std, c, b, began)
	}
}

func showSaved(std cli.Streams, c *client.Client, b backup.Backup, began time.Time) error {
	v := viewOf(b)
	text := output.Textf("%s: %s saved and read back in %s; %s stored, %s of it new\n", output.OneLine(b.Name()),
		output.Plural(v.Blocks, "block"), output.Roughly(time.Since(began)), output.Size(v.StoredBytes), output.Size(v.NewBytes))
	return client.Show(std, c, v, text, nil)
}
