package blocks

import (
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
	client     *client.Client
	adminAddr  string
	file       string
	snapshot   string
	unpackDir  string
	unpackMax  uint
	dryRun     bool
	verifyOnly bool
	strict     bool
	merge      bool
	batches    int
	blocks     int
	retry      time.Duration
}

func setUpImport(set *flag.FlagSet) cli.Action {
	f := &importFlags{client: client.ChangeFlags(set)}
	set.StringVar(&f.adminAddr, "admin-addr", "", "`HOST:PORT` gRPC address of the admin API; needed only if it cannot be reached through -addr")
	set.StringVar(&f.file, "boltdb", "", "`FILE` the metastore's database, metastore.boltdb; it must not be in use")
	set.StringVar(&f.snapshot, "snapshot", "", "`DIR` one of the metastore's Raft snapshots, with meta.json and state.bin")
	set.StringVar(&f.unpackDir, "unpack-dir", "", "`DIR` where a compressed snapshot is unpacked; defaults to the system's temporary folder")
	set.UintVar(&f.unpackMax, "unpack-max-gib", 256, "`N` maximum size of an unpacked snapshot in GiB, 1 to 65536")
	set.BoolVar(&f.dryRun, "dry-run", false, "read the source and show what would be imported, without contacting the cluster")
	set.BoolVar(&f.verifyOnly, "verify-only", false, "only compare the cluster with the source")
	set.BoolVar(&f.strict, "strict", false, "refuse a source with damaged rows, instead of skipping them")
	set.BoolVar(&f.merge, "merge", false, "accept blocks in the cluster that the source does not have")
	set.IntVar(&f.batches, "concurrency", 4, "`N` number of batches in flight, 1 to 4")
	set.IntVar(&f.blocks, "batch", 500, "`N` blocks in each batch, 1 to 1000")
	set.DurationVar(&f.retry, "retry", time.Minute, "`DURATION` how long to retry a failing call before the import fails")
	return f.run
}

func (f *importFlags) check(args []string) error {
	switch {
	case len(args) > 0:
		return flags.Usagef("unexpected argument %q: the source is given by -boltdb or -snapshot", args[0])
	case (f.file == "") == (f.snapshot == ""):
		return flags.Usagef("give the source: either -boltdb FILE or -snapshot DIR")
	case f.dryRun && f.verifyOnly:
		return flags.Usagef("-dry-run contacts no cluster, but -verify-only needs the cluster: give only one of them")
	case f.batches < 1 || f.batches > 4:
		return flags.Usagef("-concurrency is %d: want 1 to 4", f.batches)
	case f.blocks < 1 || f.blocks > 1000:
		return flags.Usagef("-batch is %d: want 1 to 1000", f.blocks)
	case f.unpackMax < 1 || f.unpackMax > 1<<16:
		return flags.Usagef("-unpack-max-gib is %d: want 1 to 65536", f.unpackMax)
	case f.retry < 0:
		return flags.Usagef("-retry is %s: want 0 or more", f.retry)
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
	show := newImportProgress(std, f.client.Format.Value == client.FormatJSON)
	report, err := importer.New(db, cluster, importer.Options{
		DryRun: f.dryRun, VerifyOnly: f.verifyOnly, Strict: f.strict, Merge: f.merge,
		Concurrency: f.batches, BatchBlocks: f.blocks, CallTimeout: f.client.Timeout, RetryFor: f.retry,
		Note: show.note, Progress: show.progress,
	}).Run(ctx)
	show.clear()
	if written := writeImport(std, f, report, err); written != nil {
		return written
	}
	return f.explained(ctx, err)
}

func (f *importFlags) open(ctx context.Context) (*pyroscopedb.DB, error) {
	if f.file != "" {
		return pyroscopedb.Open(f.file)
	}
	return pyroscopedb.OpenSnapshot(ctx, f.snapshot, pyroscopedb.Unpacking{Directory: f.unpackDir, MaxBytes: int64(f.unpackMax) << 30})
}
