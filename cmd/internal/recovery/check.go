package recovery

import (
	"context"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// CheckOptions select what CheckObjects removes: doubled blocks (Repair), blocks without an object (DropAbsent), and objects that
// are no longer needed (DeleteLeftovers). With Leftovers it looks for those objects, and fails if any is left without a tombstone.
type CheckOptions struct{ Repair, DropAbsent, Leftovers, DeleteLeftovers, DryRun bool }

// remedies has the advice for each verdict that makes a check fail.
var remedies = map[rebuild.Verdict]string{
	rebuild.Missing: "unless another installation writes below this prefix, add the blocks: skerry rebuild",
	rebuild.Damaged: "the index does not list the object: unless it is still being copied, replace it with a good copy and run " +
		"skerry rebuild, or delete it from the bucket",
	rebuild.Unreadable: "see WHY; make the object readable, for example by restoring it from its archive, and run skerry rebuild; " +
		"or delete it if the index does not list it and its data is not needed",
	rebuild.Resized: "check the -storage settings, and that no copy of the bucket is under way; if the object is really corrupt, " +
		"put a good copy back, or remove the block: skerry block remove -delete-object -dry-run OBJECT",
	rebuild.Absent: "check that the -storage settings, with the prefix, are Pyroscope's, and that the bucket is mounted and " +
		"completely copied; if the objects are really lost, put copies back, or remove the blocks: skerry check objects -drop-absent -dry-run",
	rebuild.Doubled: "pause compaction, which would keep both copies for good, and remove the blocks: " +
		"skerry check objects -repair -dry-run",
	rebuild.Overlapping: "see WHY for the numbers; to lose no profile, let the shared ones count twice: if the index lacks the block, " +
		"run skerry rebuild -overlapping add; to double none, give up the others: delete the object, or if the index has the block, " +
		"run skerry block remove -dry-run OBJECT",
	rebuild.Abandoned: "the previous metastore has deleted this data, or never served it: delete the objects from the bucket, " +
		"or leave them to retention; if that metastore had lost the blocks, see docs/switching.md",
	rebuild.Quarantined: "fix what made the replica stop, then: skerry dlq retry KEY",
	rebuild.Superfluous: "delete the objects: skerry check objects -delete-leftovers -dry-run",
}

// CheckObjects compares the index with the bucket, and fails if problems remain.
func (c *Client) CheckObjects(ctx context.Context, s Scan, o CheckOptions) (*ScanReport, error) {
	return c.scan(ctx, s, func(index *Index, options rebuild.Options, report *ScanReport) error {
		options.Removals = RemovalsIn(s.Bucket, nil)
		var repeats []rebuild.Repeat
		options.Doubled = func(repeat rebuild.Repeat) { repeats = append(repeats, repeat) }
		absent, folders := []*Removal{}, census{}
		if o.DropAbsent {
			options.Found = func(f rebuild.Finding) { report.found(f); folders.note(f) }
			options.Absent = func(block *metastorev1.BlockMeta) { absent = append(absent, NewRemoval(block)) }
		}
		changes, findsLeftovers := (o.Repair || o.DropAbsent || o.DeleteLeftovers) && !o.DryRun, o.Leftovers || o.DeleteLeftovers
		lacksAdmin := false
		if changes || findsLeftovers || o.DropAbsent {
			err := index.checkWhole(ctx, &options)
			lacksAdmin = noOperatorAccess(err)
			if lacksAdmin && !changes { // Pyroscope's own metastore has no admin API, and no restores.
				options.MayChange, err = nil, index.checkNoRestore(ctx, err)
			}
			if err != nil {
				return fmt.Errorf("%w; nothing was deleted", err)
			}
		}
		if findsLeftovers {
			report.Leftovers = &LeftoverReport{LacksAdmin: lacksAdmin}
			options.Leftover = report.Leftovers.note
			options.CurrentTombstones = func(ctx context.Context) (rebuild.Tombstones, error) {
				tombstones, _, err := index.tombstones(ctx) // The first fetch has already reported the warnings.
				return tombstones, err
			}
		}
		var err error
		if report.Counts, err = rebuild.Check(ctx, s.Bucket, index, options); err != nil {
			return err
		}
		if index.conn.incomplete.Load() {
			report.Warnings = append(report.Warnings, operation.IncompleteText)
		}
		if options.MayChange != nil {
			if err := options.MayChange(ctx); err != nil {
				return err
			}
		}
		if len(absent) > 0 { // This comes first, so that nothing else is removed if the bucket looks wrong.
			if err := report.dropAbsent(ctx, index, s.Bucket, absent, folders, o.DryRun); err != nil {
				return err
			}
		}
		if o.DeleteLeftovers && !o.DryRun {
			if err := report.Leftovers.addTombstones(ctx, index); err != nil {
				return err
			}
		}
		report.Removable = len(repeats)
		deletes := o.DeleteLeftovers && report.Leftovers.Objects > 0
		report.Preview = operation.PreviewOf(o.DryRun, deletes || report.Droppable > 0 || o.Repair && report.Removable > 0)
		if o.Repair && !o.DryRun {
			if err := report.repair(ctx, index, repeats); err != nil {
				return err
			}
		}
		problems := []rebuild.Verdict{
			rebuild.Missing, rebuild.Damaged, rebuild.Unreadable, rebuild.Resized, rebuild.Absent, rebuild.Doubled,
			rebuild.Overlapping, rebuild.Quarantined, rebuild.Abandoned,
		}
		if o.Leftovers && report.Leftovers.Tombstoned < report.Leftovers.Objects {
			problems = append(problems, rebuild.Superfluous)
		}
		report.advise(problems, remedies)
		return report.failure(problems...)
	})
}

// repair removes doubled blocks from the index, and updates the report. A block is doubled if all its profiles are also in other
// blocks. If those other blocks have changed since the scan, the doubled block is kept, and the next check examines it again.
func (r *ScanReport) repair(ctx context.Context, index rebuild.Remover, repeats []rebuild.Repeat) error {
	for _, repeat := range repeats {
		removed, err := rebuild.Remove(ctx, index, repeat)
		if err != nil {
			return err
		}
		if removed {
			r.rejudge(repeat.Object, rebuild.Doubled, rebuild.Removed)
		}
	}
	return nil
}

// rejudge changes the verdict of an object whose block was removed.
func (r *ScanReport) rejudge(object string, was, is rebuild.Verdict) {
	r.Verdicts[was]--
	r.Verdicts[is]++
	for i := range r.Findings {
		if r.Findings[i].Object == object {
			r.Findings[i].Verdict = is
		}
	}
}

// leftoversPerTombstone limits the objects in one tombstone, so that a worker's job does not spend long on deletions.
const leftoversPerTombstone = 100

// LeftoverReport is the outcome of -leftovers or -delete-leftovers.
type LeftoverReport struct {
	Objects uint64 `json:"objects"`
	Bytes   uint64 `json:"bytes"`
	// Tombstoned is the number of objects that now have a tombstone. It is 0 in a dry run.
	Tombstoned uint64 `json:"tombstoned"`
	// LacksAdmin is set if the admin API, which deletes leftovers, was out of reach.
	LacksAdmin bool `json:"-"`

	found []rebuild.Leftover
}

func (r *LeftoverReport) note(leftover rebuild.Leftover) {
	r.Objects++
	r.Bytes += leftover.Bytes
	r.found = append(r.found, leftover)
}

// addTombstones creates tombstones for the leftovers. The cluster rejects a tombstone that names a block of its index.
func (r *LeftoverReport) addTombstones(ctx context.Context, index *Index) error {
	type owner struct {
		tenant       string
		shard, level uint32
		undoable     bool
	}
	byOwner := map[owner][]string{}
	for _, l := range r.found {
		of := owner{l.Tenant, l.Shard, l.Level, l.Undoable}
		byOwner[of] = append(byOwner[of], l.ID)
	}
	for of, all := range byOwner {
		for ids := range slices.Chunk(all, leftoversPerTombstone) {
			tombstone := &metastorev1.Tombstones{Blocks: &metastorev1.BlockTombstones{
				Name: "leftovers " + metastorev1.JobName(ids, of.tenant, of.shard, of.level), Tenant: of.tenant, Shard: of.shard, CompactionLevel: of.level, Blocks: ids,
			}}
			request := &adminv1.ImportTombstonesRequest{Tombstones: []*metastorev1.Tombstones{tombstone}, Expired: of.undoable}
			answer, err := ask(ctx, index.operator.Client, index.operator.Admin.ImportTombstones, request)
			if err != nil {
				return fmt.Errorf("not all leftover objects were marked for deletion; repeat the command: %w", err)
			}
			if !slices.Contains(answer.GetOutcomes(), raftlogv1.ImportOutcome_IMPORT_OUTCOME_LIVE) {
				r.Tombstoned += uint64(len(ids))
			}
		}
	}
	if left := uint64(len(r.found)) - r.Tombstoned; left > 0 {
		return fmt.Errorf("%d leftover objects were not marked for deletion, because some of them were added to the index meanwhile: "+
			"repeat the command", left)
	}
	return nil
}
