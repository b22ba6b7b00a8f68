package blocks

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/migrate/importer"
	"github.com/skerrydb/skerry/cmd/internal/migrate/pyroscopedb"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

func importCommand() cli.Command {
	return cli.Command{
		Name: "import", Summary: "import the index of a stock Pyroscope metastore",
		Advises: true,
		Detail: `Reads the metastore's BoltDB file, or one of its Raft snapshots, and adds all blocks to the
cluster. It then verifies them by reading them back, and imports the tombstones. Use the files
of the metastore's leader, and stop it first. Compaction is paused during the import. An
interrupted import can be run again: it skips the blocks that are already there. Compaction jobs
and the queue are not imported, because they are recreated from the blocks.

The command first counts the blocks that are already past their retention period. They are
imported too, and stay until their removal is approved; see: skerry retention plan

The import fails if the cluster has blocks that the source does not have, because those may be
the results of compacting the source's blocks. -merge overrides this check. The command requires
the role operate.
`,
		Setup: setUpImport,
	}
}

type importFlags struct {
	client    *client.Client
	adminAddr string
	file      string
	snapshot  string
	unpackDir string
	unpackMax uint
	importer.Options
}

func setUpImport(set *flag.FlagSet) cli.Action {
	f := &importFlags{client: client.ChangeFlags(set)}
	set.StringVar(&f.adminAddr, "admin-addr", "", "`HOST:PORT` gRPC address of the admin API; needed only if it cannot be reached through -addr")
	set.StringVar(&f.file, "boltdb", "", "`FILE` the metastore's database, metastore.boltdb; it must not be in use")
	set.StringVar(&f.snapshot, "snapshot", "", "`DIR` one of the metastore's Raft snapshots, with meta.json and state.bin")
	set.StringVar(&f.unpackDir, "unpack-dir", "", "`DIR` where a compressed snapshot is unpacked; defaults to the system's temporary directory")
	set.UintVar(&f.unpackMax, "unpack-max-gib", 256, "`N` maximum size of an unpacked snapshot in GiB, 1 to 65536")
	set.BoolVar(&f.DryRun, "dry-run", false, "read the source and show what would be imported, without contacting the cluster")
	set.BoolVar(&f.VerifyOnly, "verify-only", false, "only compare the cluster with the source")
	set.BoolVar(&f.Strict, "strict", false, "refuse a source with corrupt rows, instead of skipping them")
	set.BoolVar(&f.Merge, "merge", false, "accept blocks in the cluster that the source does not have")
	set.IntVar(&f.Concurrency, "concurrency", 4, "`N` number of batches in flight, 1 to 4")
	set.IntVar(&f.BatchBlocks, "batch", 500, "`N` blocks in each batch, 1 to 1000")
	set.DurationVar(&f.RetryFor, "retry", time.Minute, "`DURATION` how long to retry a failing call before the import fails")
	return f.run
}

func (f *importFlags) check(args []string) error {
	switch {
	case len(args) > 0:
		return flags.Usagef("unexpected argument %q: the source is given by -boltdb or -snapshot", args[0])
	case (f.file == "") == (f.snapshot == ""):
		return flags.Usagef("give the source: either -boltdb FILE or -snapshot DIR")
	case f.DryRun && f.VerifyOnly:
		return flags.Usagef("-dry-run contacts no cluster, but -verify-only needs the cluster: give only one of them")
	case f.Concurrency < 1 || f.Concurrency > 4:
		return flags.Usagef("-concurrency is %d: want 1 to 4", f.Concurrency)
	case f.BatchBlocks < 1 || f.BatchBlocks > 1000:
		return flags.Usagef("-batch is %d: want 1 to 1000", f.BatchBlocks)
	case f.unpackMax < 1 || f.unpackMax > 1<<16:
		return flags.Usagef("-unpack-max-gib is %d: want 1 to 65536", f.unpackMax)
	case f.RetryFor < 0:
		return flags.Usagef("-retry is %s: want 0 or more", f.RetryFor)
	}
	return nil
}

func (f *importFlags) run(ctx context.Context, std cli.Streams, args []string) (err error) {
	if err := f.check(args); err != nil {
		return err
	}
	public, err := f.client.Dial()
	if err != nil {
		return err
	}
	defer public.Close()
	admin := public
	if f.adminAddr != "" {
		other := *f.client
		other.Addr = f.adminAddr
		if admin, err = other.Dial(); err != nil {
			return err
		}
		defer admin.Close()
	}
	cluster := importer.Cluster{Index: metastorev1.NewIndexServiceClient(public), Admin: adminv1.NewAdminServiceClient(admin)}
	db, err := f.open(ctx)
	if err != nil {
		return operation.Interrupted(ctx, err)
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	show := &importProgress{std: std, quiet: f.client.Format.Value == client.FormatJSON, shown: time.Now()}
	f.CallTimeout = f.client.Timeout
	f.Note = show.note
	f.Progress = show.progress
	report, err := importer.New(db, cluster, f.Options).Run(ctx)
	show.clear()
	return cmp.Or(writeImport(std, f, report, err), f.explained(ctx, err))
}

func (f *importFlags) open(ctx context.Context) (*pyroscopedb.DB, error) {
	if f.file != "" {
		return pyroscopedb.Open(f.file)
	}
	return pyroscopedb.OpenSnapshot(ctx, f.snapshot, pyroscopedb.Unpacking{Directory: f.unpackDir, MaxBytes: int64(f.unpackMax) << 30})
}
