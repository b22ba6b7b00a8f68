// Package bucket has the commands that work with the object store. They compare the index with it, rebuild the index from it, and
// recover dead letters.
package bucket

import (
	"context"
	"flag"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/recoverycli"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
)

// verdictsHelp is part of the help of the commands that compare objects with the index.
const verdictsHelp = `The command reads the bucket directly, so it needs the storage settings of the nodes. It
accesses the index through Pyroscope's API, and lists tombstones through the admin API.

It gives each block object a verdict, and groups these by what you should do.

nothing:
  indexed     the index has it, and nothing is wrong
  added       it was missing, and has been added
  young       the index lacks it, but its writer may be about to add it (-min-age)
  tombstoned  it awaits deletion
  excluded    an operator has removed the block, or deleted all its data
  gone        it was deleted meanwhile
  dropped     it was absent, and has been removed from the index
delete, with check objects -delete-leftovers:
  compacted   the index lacks it, but blocks of higher levels were made from it
  unfinished  the index lacks it, but has the blocks that it was made of
  repeated    the index lacks it, but all of its profiles are in other blocks
  expired     retention has removed it, or it is past its period
  leftover    it is proven to be needless (with -leftovers or -delete-leftovers only)
add, with rebuild:
  missing     the index lacks it
decide:
  overlapping some of its profiles are also in indexed blocks, but not all
  abandoned   the previous metastore did not list it, and may have deleted its data
  damaged     it has no footer, or the footer of another block
  unreadable  it exists, but the store does not return it, for example because it is archived
  resized     the index records a different size
  refused     the index refuses it permanently
  quarantined the index lacks it, because an attempt to add it made a replica fail
  absent      the index has it, the bucket does not (check objects, or after a restore)
  doubled     the index has it, but all of its profiles are also in other blocks, so they
              count twice (check objects only)

Blocks do not record their sources, so blocks that overlap in time are compared by their profiles.
Two profiles are the same only if their id, series, time and total value are equal. If that does
not prove a verdict, the report has a warning and the reason, and the object is not deleted.
`

// Commands returns all commands of this package.
func Commands() []cli.Command {
	return slices.Concat(dlqCommands(), scanCommands(), []cli.Command{checkBucketCommand(), placementCommand()})
}

func scanCommands() []cli.Command {
	return []cli.Command{
		{
			Name: "rebuild", Summary: "add missing blocks to the index from the footers of their objects",
			Advises: true, Required: cli.NeedsBucket, Repeats: []string{"admin-addr"},
			Detail: verdictsHelp + `
After a loss of metadata, create an empty cluster and run this command. It adds missing blocks
as Pyroscope would. It skips compacted, unfinished, repeated and overlapping blocks, unless
-doubtful is given. After an interruption, run it again: it does not read indexed objects again.

The command first applies the bucket's records of deletions, and prints their ids for -leave-out.
It leaves out what operators and retention have removed.

Blocks that share only retried pushes are all added. Any other overlapping block makes the command
fail, until you decide with -overlapping. The report says what each choice would double or lose.

If no metadata was lost, check with -dry-run first.

After skerry restore, init -restore or recover, the index also has blocks that were compacted
after the backup. The command replaces them with the results of that compaction. A block that
cannot be removed yet is reported as busy. In this mode -since and -min-age are ignored. The
cluster becomes the owner of its bucket. The restore is complete, and compaction resumes, once no
block is absent, busy, refused or overlapping.

The command requires the role operate; -dry-run only the role read. To add blocks to Pyroscope's
own metastore, give its leader in -addr, and -plaintext if the environment turns TLS on.
`,
			Setup: setUpRebuild,
		},
		{
			Name: "check objects", Summary: "compare the index with the objects in the bucket",
			Advises: true, Required: cli.NeedsBucket, Repeats: []string{"admin-addr", "tenant", "since", "min-age", "rate"},
			Detail: verdictsHelp + `
The exit code is 1 if any object must be added or needs a decision,
and the report names the remedy for each. The command needs about 100 bytes of memory
for each object, and holds the metadata of one shard at a time. Blocks that have no data of any
tenant are found only through their objects.

By default nothing is changed. -repair removes doubled blocks from the index one at a time, each
only if the other blocks with its profiles are still there. Running queries can still read a
removed block, because its object is deleted only after the deletion delay. Source blocks of
compaction jobs are not removed: repeat the command, or first run skerry compaction pause.
-repair requires the role operate.

-drop-absent removes absent blocks from the index. It removes nothing if the bucket looks unmounted
or wrong: if its owner record does not name this cluster, if it lacks the newest selected segment
or block, or if it lacks most of the selected segments or blocks, overall or in one shard. Then use
skerry block remove. -drop-absent deletes no object, and requires the role operate.

-leftovers also looks for objects that are no longer needed, such as those that a lost cluster
had compacted but not yet deleted. It changes nothing, and the exit code is 1 if there are any.
It reads a part of all compacted, unfinished and repeated objects. An object is a leftover only
if each of its profiles was removed or is in an indexed block, and no job can create it again. The report
explains why other objects stay. -delete-leftovers gives the leftovers tombstones, and
compaction-workers delete them after the deletion delay. It requires the role operate.
`,
			Setup: setUpCheckObjects,
		},
	}
}

func setUpRebuild(set *flag.FlagSet) cli.Action {
	s := recoverycli.ScanFlags(set)
	dryRun := set.Bool("dry-run", false, "only show what would be added")
	doubtful := set.Bool("doubtful", false, "also add compacted, unfinished, repeated and overlapping blocks; data may then count twice")
	dropAbsent := set.Bool("drop-absent", false, "after a restore: remove all blocks whose objects are gone, such as those that expired")
	decisions := recoverycli.DecisionFlags(set)
	resume := set.String("resume", "", "`FILE` record finished shards in this file, and skip them in the next run; the file is removed at the end")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if *dryRun && *resume != "" {
			return flags.Usagef("-dry-run cannot be combined with -resume: a dry run finishes no shards")
		}
		return s.Run(std, args, func(c *recovery.Client, scan recovery.Scan) (*recovery.ScanReport, error) {
			return c.Rebuild(ctx, scan, recovery.RebuildOptions{
				DryRun: *dryRun, Doubtful: *doubtful, DropAbsent: *dropAbsent, Decisions: *decisions, ResumeFile: *resume,
			})
		})
	}
}

func setUpCheckObjects(set *flag.FlagSet) cli.Action {
	s := recoverycli.ScanFlags(set)
	repair := set.Bool("repair", false, "remove doubled blocks from the index: those whose profiles are all in other blocks too")
	dropAbsent := set.Bool("drop-absent", false, "remove absent blocks from the index: those whose objects are not in the bucket")
	find := set.Bool("leftovers", false, "also list the objects that -delete-leftovers would delete, and exit with 1 if there are any")
	leftovers := set.Bool("delete-leftovers", false, "delete objects that are not in the index, if all their profiles were removed or are in indexed blocks")
	dryRun := set.Bool("dry-run", false, "with -repair, -drop-absent or -delete-leftovers: only show what would be removed")
	sure := set.String("confirm", "", "`WORD` confirm -repair, -drop-absent or -delete-leftovers by passing -confirm remove")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if (*repair || *dropAbsent || *leftovers) && *sure != "remove" && !*dryRun {
			return flags.Usagef("this cannot be undone: check with -dry-run first, then add -confirm remove")
		}
		return s.Run(std, args, func(c *recovery.Client, scan recovery.Scan) (*recovery.ScanReport, error) {
			return c.CheckObjects(ctx, scan, recovery.CheckOptions{
				Repair: *repair, DropAbsent: *dropAbsent, Leftovers: *find, DeleteLeftovers: *leftovers, DryRun: *dryRun,
			})
		})
	}
}
