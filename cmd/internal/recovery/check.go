package recovery

import (
	"context"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/operation"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// CheckOptions select what CheckObjects removes: doubled blocks (Repair), and objects that are no longer needed (DeleteLeftovers).
// With Leftovers it looks for those objects, and fails if any is left without a tombstone.
type CheckOptions struct{ Repair, Leftovers, DeleteLeftovers, DryRun bool }

// CheckObjects compares the index with the bucket, and fails if problems remain.
func (c *Client) CheckObjects(ctx context.Context, s Scan, o CheckOptions) (*ScanReport, error) {
	return c.scan(ctx, s, func(index *clusterIndex, options rebuild.Options, report *ScanReport) error {
		var repeats []rebuild.Repeat
		options.Doubled = func(repeat rebuild.Repeat) { repeats = append(repeats, repeat) }
		changes, findsLeftovers := (o.Repair || o.DeleteLeftovers) && !o.DryRun, o.Leftovers || o.DeleteLeftovers
		if changes || findsLeftovers {
			err := index.checkWhole(ctx, &options)
			if noOperatorAccess(err) && !changes { // Pyroscope's own metastore has no admin API, and no restores.
				options.MayChange, err = nil, index.checkNoRestore(ctx, err)
			}
			if err != nil {
				return fmt.Errorf("%w; nothing was deleted", err)
			}
		}
		if findsLeftovers {
			report.Leftovers = &LeftoverReport{}
			options.Leftover = report.Leftovers.note
			options.CurrentTombstones = func(ctx context.Context) (rebuild.Tombstones, error) {
				tombstones, _, err := index.tombstones(ctx) // The first fetch has given the warnings.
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
		if o.DeleteLeftovers && !o.DryRun {
			if err := report.Leftovers.addTombstones(ctx, index); err != nil {
				return err
			}
		}
		report.Removable = len(repeats)
		if o.Repair && !o.DryRun {
			if err := report.repair(ctx, index, repeats); err != nil {
				return err
			}
		}
		problems := []rebuild.Verdict{rebuild.Missing, rebuild.Damaged, rebuild.Resized, rebuild.Absent, rebuild.Doubled, rebuild.Overlapping, rebuild.Quarantined}
		if o.Leftovers && report.Leftovers.Tombstoned < report.Leftovers.Objects {
			problems = append(problems, rebuild.Superfluous)
		}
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
		if !removed {
			continue
		}
		r.Verdicts[rebuild.Doubled]--
		r.Verdicts[rebuild.Removed]++
		for i := range r.Findings {
			if r.Findings[i].Object == repeat.Object {
				r.Findings[i].Verdict = rebuild.Removed
			}
		}
	}
	return nil
}

// leftoversPerTombstone limits the objects in one tombstone, so that a worker's job does not spend long on deletions.
const leftoversPerTombstone = 100

// LeftoverReport is the outcome of -leftovers or -delete-leftovers.
type LeftoverReport struct {
	Objects uint64 `json:"objects"`
	Bytes   uint64 `json:"bytes"`
	// Tombstoned is the number of objects that now have a tombstone. It is 0 in a dry run.
	Tombstoned uint64 `json:"tombstoned"`

	found []rebuild.Leftover
}

func (r *LeftoverReport) note(leftover rebuild.Leftover) {
	r.Objects++
	r.Bytes += leftover.Bytes
	r.found = append(r.found, leftover)
}

// addTombstones creates tombstones for the leftovers. The cluster rejects a tombstone that names a block of its index.
func (r *LeftoverReport) addTombstones(ctx context.Context, index *clusterIndex) error {
	type owner struct {
		tenant       string
		shard, level uint32
	}
	byOwner := map[owner][]string{}
	for _, l := range r.found {
		of := owner{l.Tenant, l.Shard, l.Level}
		byOwner[of] = append(byOwner[of], l.ID)
	}
	for of, all := range byOwner {
		for ids := range slices.Chunk(all, leftoversPerTombstone) {
			tombstone := &metastorev1.Tombstones{Blocks: &metastorev1.BlockTombstones{
				Name: "leftovers " + metastorev1.JobName(ids, of.tenant, of.shard, of.level), Tenant: of.tenant, Shard: of.shard, CompactionLevel: of.level, Blocks: ids,
			}}
			request := &adminv1.ImportTombstonesRequest{Tombstones: []*metastorev1.Tombstones{tombstone}}
			answer, err := ask(ctx, index.operator.Client, index.operator.Admin.ImportTombstones, request)
			if err != nil {
				return fmt.Errorf("not all leftover objects were marked for deletion; repeat the command: %w", err)
			}
			if !slices.Contains(answer.GetOutcomes(), raftlogv1.ImportOutcome_IMPORT_OUTCOME_LIVE) {
				r.Tombstoned += uint64(len(ids))
			}
		}
	}
	if r.Tombstoned < r.Objects {
		return fmt.Errorf("%d leftover objects were not marked for deletion, because some of them were added to the index meanwhile: "+
			"repeat the command", r.Objects-r.Tombstoned)
	}
	return nil
}
