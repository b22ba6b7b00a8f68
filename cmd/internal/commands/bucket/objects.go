// Package bucket has the commands that work with the object store. They compare the index with it, rebuild the index from it, and
// recover dead letters.
package bucket

import (
	"context"
	"errors"
	"flag"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/timearg"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild"
	"github.com/skerrydb/skerry/storage/objects"
)

// verdictsHelp is part of the help of the commands that compare objects with the index.
const verdictsHelp = `The command reads the bucket directly, so it needs the storage settings of the nodes. It
accesses the index through Pyroscope's API, and lists tombstones through the admin API. It scans
the bucket shard by shard, and gives each block object a verdict:

  indexed     the index has it, and nothing is wrong
  missing     the index lacks it
  added       it was missing, and has been added
  compacted   the index lacks it, but for each of its datasets, blocks of higher levels
              cover the times before and after: it was compacted, and is not needed
  unfinished  the index lacks it, but has the blocks that it was made of
  repeated    the index lacks it, but all of its profiles are in other blocks
  overlapping some of its profiles are also in other blocks, but not all; for a block that
              the index lacks, most of them must be in other blocks
  young       the index lacks it, but its writer may be about to add it (-min-age)
  tombstoned  it awaits deletion
  gone        it was deleted meanwhile
  damaged     it has no footer, or the footer of another block
  resized     the index records a different size
  refused     the index rejects it permanently
  quarantined the index lacks it, because an attempt to add it made a replica fail
  absent      the index has it, the bucket does not (check objects, or after a restore)
  doubled     the index has it, but all of its profiles are also in other blocks, so they
              count twice (check objects only)
  leftover    the index lacks it, and each of its profiles is in an indexed block
              (check objects -delete-leftovers only)

Blocks do not record their sources, so compacted and unfinished are inferred from time ranges. A
block that compaction skipped is therefore reported as compacted if its neighbours were
compacted. Blocks that overlap in time are compared by the ids of their profiles, and the report
names the blocks that hold those profiles.
`

// Commands returns all commands of this package.
func Commands() []cli.Command {
	return slices.Concat(dlqCommands(), scanCommands(), []cli.Command{checkBucketCommand(), placementCommand()})
}

func scanCommands() []cli.Command {
	return []cli.Command{
		{
			Name: "rebuild", Summary: "add missing blocks to the index from the footers of their objects",
			Detail: verdictsHelp + `
After a loss of metadata, create an empty cluster and run this command. It adds missing blocks
as Pyroscope would. It skips compacted, unfinished, repeated and overlapping blocks, unless
-doubtful is given. After an interruption, run it again: it does not read indexed objects again.

Skipping an overlapping block loses the profiles that no other block has. To keep them, add the
block with -doubtful, -since and -tenant. Then remove the blocks that became redundant with:
skerry check objects -repair

Blocks that a cluster has deleted also count as missing while their objects still exist. If no
metadata was lost, check with -dry-run first. Blocks that are past their retention period stay
until their removal is approved; see: skerry retention plan

After skerry restore, init -restore or recover, the index also has blocks that were compacted
after the backup. The command replaces them with the results of that compaction. A block that
cannot be removed yet is reported as busy. In this mode -since is extended as far back as
needed, and -min-age is ignored. No object is deleted. The cluster becomes the owner of its
bucket, and compaction resumes at the end. This requires the role operate.
`,
			Setup: setUpRebuild,
		},
		{
			Name: "check objects", Summary: "compare the index with the objects in the bucket",
			Detail: verdictsHelp + `
The exit code is 1 if any object is missing, damaged, resized, absent, doubled, overlapping or
quarantined. The command needs about 100 bytes of memory for each object. Blocks that have no
data of any tenant are found only through their objects.

By default nothing is changed. -repair removes doubled blocks from the index one at a time, each
only if the other blocks with its profiles are still there. Running queries can still read a
removed block, because its object is deleted only after the deletion delay. Source blocks of
compaction jobs are not removed: repeat the command, or first run skerry compaction pause.
-repair requires the role operate.

-delete-leftovers deletes objects that are no longer needed, such as those that a lost cluster
had compacted but not yet deleted. It reads the profile ids of all compacted, unfinished and
repeated objects. An object is a leftover only if each of its profiles is in an indexed block,
and no job can create it again. Leftovers get tombstones, and compaction-workers delete them
after the deletion delay. The report explains why other objects stay. -delete-leftovers requires
the role operate.
`,
			Setup: setUpCheckObjects,
		},
	}
}

const defaultConcurrency, defaultListed = 32, 20

// notRebuilt returns the verdicts that make a rebuild fail. After the recovery of a group, the verdict "quarantined" is not among
// them: the recovery deliberately skips a block if adding that block is what stopped the group.
func (i *clusterIndex) notRebuilt() []rebuild.Verdict {
	verdicts := []rebuild.Verdict{rebuild.Refused, rebuild.Damaged, rebuild.Resized, rebuild.Overlapping}
	if i.recoversGroups {
		return verdicts
	}
	return append(verdicts, rebuild.Quarantined)
}

// Scan holds the flags of a command that scans the objects in the bucket.
type Scan struct {
	client      *client.Client
	store       func() (objects.Options, error)
	admin       string
	since       string
	tenant      string
	minAge      time.Duration
	concurrency int
	rate        float64
	limit       uint
}

// ScanFlags declares the flags of a scan.
func ScanFlags(set *flag.FlagSet) *Scan {
	s := &Scan{client: client.Flags(set), store: config.ObjectFlags(set)}
	set.StringVar(&s.admin, "admin-addr", "", "`HOST:PORT` gRPC address of the admin API; needed only if it cannot be reached through -addr")
	set.StringVar(&s.since, "since", "", "`TIME` skip blocks created before this time, such as -24h or 2026-01-31T00:00:00Z")
	set.StringVar(&s.tenant, "tenant", "", "`TENANT` scan only this tenant's blocks, and the segments that hold its data")
	set.DurationVar(&s.minAge, "min-age", time.Minute, "`DURATION` skip objects that are newer than this")
	set.IntVar(&s.concurrency, "concurrency", defaultConcurrency, "`N` number of concurrent footer reads and block adds, 1 to 1024")
	set.Float64Var(&s.rate, "rate", 0, "`N` maximum number of footers and datasets to read per second; 0 is no limit")
	set.UintVar(&s.limit, "limit", defaultListed, "`N` maximum number of objects to list for each verdict; the totals still include all objects")
	return s
}

// Since returns the text of -since.
func (s *Scan) Since() string { return s.since }

// CheckSettings checks the settings of the bucket, without opening it.
func (s *Scan) CheckSettings() error {
	_, err := s.store()
	return err
}

// OperatorClient returns the client of the admin API.
func (s *Scan) OperatorClient() *client.Client {
	operator := *s.client
	if s.admin != "" {
		operator.Addr = s.admin
	}
	return &operator
}

// Rebuild adds the blocks that are missing from the index, and writes the report. It scans from the given time, and ignores
// -since.
func (s *Scan) Rebuild(ctx context.Context, std cli.Streams, since time.Time) error {
	return s.start(ctx, std, nil, func(ctx context.Context, bucket objects.Bucket, index *clusterIndex, options rebuild.Options, report *ScanReport) error {
		options.Since = since
		var err error
		if report.Counts, err = rebuild.Run(ctx, bucket, index, options); err != nil {
			return err
		}
		return report.failure(index.notRebuilt()...)
	})
}

// start validates the flags, opens the bucket and the connections, calls do, and prints the report.
func (s *Scan) start(ctx context.Context, std cli.Streams, args []string,
	do func(ctx context.Context, bucket objects.Bucket, index *clusterIndex, options rebuild.Options, report *ScanReport) error,
) error {
	if len(args) > 0 {
		return flags.Usagef("unexpected argument %q", args[0])
	}
	if s.concurrency < 1 || s.concurrency > 1024 {
		return flags.Usagef("-concurrency is %d: want 1 to 1024", s.concurrency)
	}
	if s.rate < 0 {
		return flags.Usagef("-rate is %v: want 0 or more", s.rate)
	}
	now := time.Now()
	options := rebuild.Options{Tenant: s.tenant, MinAge: s.minAge, Concurrency: s.concurrency, Rate: s.rate, Now: now}
	if s.since != "" {
		since, err := timearg.Parse(s.since, now)
		if err != nil {
			return flags.Usagef("-since: %w", err)
		}
		options.Since = since
	}
	store, err := s.store()
	if err != nil {
		return err
	}
	bucket, err := objects.Open(store, prometheus.NewRegistry())
	if err != nil {
		return err
	}
	conn, err := s.client.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	index := newClusterIndex(s.client, conn, s.tenant)
	if s.admin != "" {
		other := s.OperatorClient()
		admin, err := other.Dial()
		if err != nil {
			return err
		}
		defer admin.Close()
		index.operatedBy(other, admin)
	}
	report := newScanReport(std, bucket.String(), int(s.limit), now)
	options.Found, options.Progress = report.found, report.progress
	if options.Tombstones, report.Warnings, err = index.tombstones(ctx); err != nil {
		return err
	}
	err = do(ctx, bucket, index, options, report)
	report.clear()
	if err != nil && ctx.Err() != nil {
		err = client.ErrInterrupted
	}
	return errors.Join(client.Show(std, s.client, report, report.write, nil), err)
}

func setUpRebuild(set *flag.FlagSet) cli.Action {
	s := ScanFlags(set)
	dryRun := set.Bool("dry-run", false, "only show what would be added")
	doubtful := set.Bool("doubtful", false, "also add compacted, unfinished, repeated and overlapping blocks; data may then count twice")
	dropAbsent := set.Bool("drop-absent", false, "after a restore: remove all blocks whose objects are gone, such as those that expired")
	resume := set.String("resume", "", "`FILE` record finished shards in this file, and skip them in the next run; the file is removed at the end")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if *dryRun && *resume != "" {
			return flags.Usagef("-dry-run cannot be combined with -resume: a dry run finishes no shards")
		}
		return s.start(ctx, std, args, func(ctx context.Context, bucket objects.Bucket, index *clusterIndex, options rebuild.Options, report *ScanReport) error {
			options.DryRun, options.Doubtful = *dryRun, *doubtful
			restored, err := index.afterRestore(ctx, &options, *dropAbsent)
			if err != nil {
				return err
			}
			var notes *ResumeNotes
			if *resume != "" {
				if notes, err = openNotes(*resume, bucket.String(), s.client.Addr, options); err != nil {
					return err
				}
				report.Resumed = len(notes.Shards)
				options.Since, options.Done, options.Finished = notes.Since, notes.done, notes.finished
			}
			if report.Counts, err = rebuild.Run(ctx, bucket, index, options); err != nil {
				return err
			}
			if notes != nil {
				if err := notes.remove(); err != nil {
					return err
				}
			}
			if restored != nil && !*dryRun {
				if report.Counts.Objects == 0 && report.Resumed == 0 && report.Verdicts[rebuild.Absent] == 0 {
					return errors.New("the bucket has no blocks in the scanned time range; compaction stays paused: " +
						"check the -storage settings, or run: skerry restore finish")
				}
				if err := index.endRestore(ctx, restored, report); err != nil {
					return err
				}
			}
			return report.failure(index.notRebuilt()...)
		})
	}
}

func setUpCheckObjects(set *flag.FlagSet) cli.Action {
	s := ScanFlags(set)
	repair := set.Bool("repair", false, "remove doubled blocks from the index: those whose profiles are all in other blocks too")
	leftovers := set.Bool("delete-leftovers", false, "delete objects that are not in the index, if all their profiles are in indexed blocks")
	dryRun := set.Bool("dry-run", false, "with -repair or -delete-leftovers: only show what would be removed")
	sure := set.String("confirm", "", "`WORD` confirm -repair or -delete-leftovers by passing -confirm remove")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if (*repair || *leftovers) && *sure != "remove" && !*dryRun {
			return flags.Usagef("this cannot be undone: check with -dry-run first, then add -confirm remove")
		}
		return s.start(ctx, std, args, func(ctx context.Context, bucket objects.Bucket, index *clusterIndex, options rebuild.Options, report *ScanReport) error {
			var repeats []rebuild.Repeat
			options.Doubled = func(repeat rebuild.Repeat) { repeats = append(repeats, repeat) }
			if *leftovers {
				if err := index.checkWhole(ctx); err != nil {
					return err
				}
				report.Leftovers = &LeftoverReport{}
				options.Leftover = report.Leftovers.note
			}
			var err error
			if report.Counts, err = rebuild.Check(ctx, bucket, index, options); err != nil {
				return err
			}
			if index.client.Incomplete() {
				report.Warnings = append(report.Warnings, client.IncompleteText)
			}
			if *leftovers && !*dryRun {
				if err := report.Leftovers.addTombstones(ctx, index); err != nil {
					return err
				}
			}
			report.Removable = len(repeats)
			if *repair && !*dryRun {
				if err := report.repair(ctx, index, repeats); err != nil {
					return err
				}
			}
			return report.failure(rebuild.Missing, rebuild.Damaged, rebuild.Resized, rebuild.Absent, rebuild.Doubled, rebuild.Overlapping, rebuild.Quarantined)
		})
	}
}
