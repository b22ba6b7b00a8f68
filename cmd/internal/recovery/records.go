package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/planner/doctor"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file applies the bucket's records of deletions, removals and restores. Package records has their rules.

// laterDataMargin is how far past a deletion's cutoff data may be dated and still count as deleted, as in the state machine.
const laterDataMargin = time.Minute

// Decisions hold what only an operator can decide in a catch-up or a rebuild.
type Decisions struct {
	// LeaveOut lists the ids of records that are not to apply, now and later.
	LeaveOut    []string
	Overlapping rebuild.Decision
	// Supersede is the id of the bucket's present owner. It confirms a take-over while that cluster runs, and with
	// TakeOver.DropAbsent also if neither the bucket nor its owner matches the backup.
	Supersede string
}

// readRecords returns the records that apply, and those that are or will be left out. It fails if a record is damaged.
func readRecords(ctx context.Context, bucket objects.Bucket, leaveOut []string) (apply, leave backup.Records, err error) {
	all, err := backup.ReadRecords(ctx, bucket)
	if err != nil {
		return nil, nil, fmt.Errorf("the records of deletions cannot be read: %w; see: skerry check bucket", err)
	}
	for _, id := range leaveOut {
		if _, found := all[id]; !found {
			return nil, nil, usagef("-leave-out: %s has no record %.80q; skerry rebuild -dry-run shows the ids", bucket, id)
		}
	}
	apply, leave = backup.Records{}, backup.Records{}
	for _, id := range slices.Sorted(maps.Keys(all)) {
		switch record := all[id]; {
		case record.LeftOut != "", slices.Contains(leaveOut, id):
			leave[id] = record
		case record.Damage != nil:
			return nil, nil, fmt.Errorf("the record %q is corrupt: %w; put a good copy back, or run the restore or skerry rebuild "+
				"with -leave-out %q, which may bring deleted data back", backup.RecordName(id), record.Damage, id)
		default:
			apply[id] = record
		}
	}
	return apply, leave, nil
}

func wasLeftOut(_ string, r backup.Record) bool { return r.LeftOut != "" }

// RemovalsIn returns the value of rebuild.Options.Removals.
func RemovalsIn(bucket objects.Bucket, leaveOut []string) func(context.Context) (map[string]*backup.Removal, error) {
	return func(ctx context.Context) (map[string]*backup.Removal, error) {
		all, _, err := readRecords(ctx, bucket, leaveOut)
		removals := map[string]*backup.Removal{}
		for _, record := range all {
			if record.Removal != nil {
				removals[record.Removal.Object] = record.Removal
			}
		}
		return removals, err
	}
}

// checkRecords fails if a record is damaged, or if the backup of a restore was skipped: after it was made, an older one was
// restored, or another cluster was rebuilt. The bucket has then gone on without it. Its tombstones may name objects that
// are needed again, and it may know deletions that were left out.
func (d Decisions) checkRecords(ctx context.Context, bucket objects.Bucket, from *clusterv1.Restoration) error {
	all, _, err := readRecords(ctx, bucket, d.LeaveOut)
	made, _ := time.Parse("20060102T150405.000Z", from.GetBackupId()) // An id is the time at which its backup was made.
	newestFirst := func(a, b backup.Record) int { return b.Written.Compare(a.Written) }
	for _, r := range slices.SortedFunc(maps.Values(all), newestFirst) {
		if r.Restore == nil || r.Restore.Backup >= from.GetBackupId() {
			continue
		}
		ended := cmp.Or(r.Restore.Resumed, r.Written)
		if !made.Before(ended) {
			continue
		}
		event, fitting := "an index was rebuilt from the bucket", ""
		switch {
		case r.Restore.Outdated:
			event = "the cluster went on from an older snapshot of its disks, of " + r.Restore.Backup + ","
			fitting = "an older backup than that snapshot, or a newer one than " + ended.Format(time.RFC3339) + ", which is "
		case r.Cluster == from.GetClusterId():
			continue
		case r.Restore.Backup != "":
			event = "the older backup " + r.Restore.Backup + " was restored"
			fitting = fmt.Sprintf("%q again, or ", r.Restore.Place+"/"+r.Restore.Backup)
		}
		return fmt.Errorf("%w: %s after backup %s was made; with empty data directories, restore %sa backup of cluster %.64s; "+
			"without one, create a new cluster and run skerry rebuild", ErrSkipped, event, from.GetBackupId(), fitting, r.Cluster)
	}
	return err
}

// checkNotLate fails if a restore that is already complete has applied a record that the operator wants left out.
func (d Decisions) checkNotLate(ctx context.Context, bucket objects.Bucket) error {
	if len(d.LeaveOut) == 0 {
		return nil
	}
	_, leave, err := readRecords(ctx, bucket, d.LeaveOut)
	maps.DeleteFunc(leave, wasLeftOut)
	if len(leave) > 0 {
		return errors.New("-leave-out comes too late, because the restore is complete: " +
			"stop the nodes at once, and restore the backup again into empty data directories")
	}
	return err
}

// ErrSkipped is wrapped by the refusal of a backup that an earlier restore has skipped.
var ErrSkipped = errors.New("the backup was skipped, and does not fit the bucket any more")

// applyRecords repeats the recorded deletions in the index, and notes them in the options of the scan.
func (i *Index) applyRecords(ctx context.Context, bucket objects.Bucket, options *rebuild.Options, report *ScanReport) error {
	apply, leave, err := readRecords(ctx, bucket, i.decisions.LeaveOut)
	if err != nil || len(apply)+len(leave) == 0 {
		return err
	}
	for _, id := range slices.Sorted(maps.Keys(leave)) {
		if r := leave[id]; r.LeftOut != "" && r.Deletion != nil {
			report.Warnings = append(report.Warnings, fmt.Sprintf("the deletion of %s was left out: %s", r.Deletion, r.LeftOut))
		}
	}
	maps.DeleteFunc(leave, wasLeftOut)
	m, err := i.operator.Map(ctx)
	maps.DeleteFunc(apply, func(_ string, r backup.Record) bool { return r.Deletion == nil })
	if noOperatorAccess(err) {
		return withoutAdmin(apply, leave, report, err)
	}
	if err != nil {
		return err
	}
	if err := i.leaveOut(ctx, bucket, m.GetCluster(), leave, options); err != nil {
		return err
	}
	oldestFirst := func(a, b backup.Record) int { return cmp.Compare(a.Deletion.Until, b.Deletion.Until) }
	for _, record := range slices.SortedFunc(maps.Values(apply), oldestFirst) {
		if err := i.applyDeletion(ctx, m.GetCluster(), record, options, report); err != nil {
			return fmt.Errorf("the deletion of %s cannot be applied: %w", record.Deletion, err)
		}
	}
	return nil
}

// withoutAdmin fails if there are deletions to apply, because only the admin API can do that (invariant
// only-operators-leave-deletions-out).
func withoutAdmin(deletions, leave backup.Records, report *ScanReport, noAccess error) error {
	if len(deletions) > 0 {
		return fmt.Errorf("the bucket has records of deletions, and applying them needs Skerry's admin API and the role operate; "+
			"nothing was changed: %w; give -admin-addr; or, to let the deleted data come back, add -leave-out %s",
			noAccess, strings.Join(slices.Sorted(maps.Keys(deletions)), " -leave-out "))
	}
	if len(leave) > 0 {
		report.Warnings = append(report.Warnings, "-leave-out holds only for this run, because marking a record needs Skerry's admin API")
	}
	return nil
}

// leaveOut has the records marked that the operator wants left out.
func (i *Index) leaveOut(ctx context.Context, bucket objects.Bucket, c *clusterv1.Cluster, leave backup.Records,
	options *rebuild.Options) error {
	for id, record := range leave {
		if record.Deletion != nil && options.Tombstones.Removed.Knows(record.Deletion.Message()) {
			return fmt.Errorf("-leave-out %s: this cluster has already deleted %s; restore a backup from before that time into "+
				"empty data directories, or rebuild a new cluster", id, record.Deletion)
		}
	}
	if options.DryRun || len(leave) == 0 {
		return nil
	}
	if owner, err := (&TakeOver{Bucket: bucket}).owner(ctx); err != nil || owner.ClusterID != c.GetClusterId() {
		i.client.Progress.Warn("note: -leave-out holds only for this run, because the cluster does not own the bucket yet")
		return err
	}
	for id := range leave {
		action := &nodev1.OperateRequest_LeaveOutRecord{LeaveOutRecord: id}
		if _, err := i.operator.operateWithRetry(ctx, &nodev1.OperateRequest{Action: action}); err != nil {
			return fmt.Errorf("-leave-out %s: %w", id, err)
		}
		i.client.Progress.Warn("leaving out " + id + ", also in later restores and rebuilds")
	}
	return nil
}

// applyDeletion applies one record. That some group knows the deletion is not enough, because a backup or an interrupted
// run may have only a part of it.
func (i *Index) applyDeletion(ctx context.Context, c *clusterv1.Cluster, record backup.Record, options *rebuild.Options,
	report *ScanReport) error {
	d := *record.Deletion
	known := options.Tombstones.Removed.Knows(d.Message())
	if known && options.Restored == nil && record.Cluster == c.GetClusterId() {
		return nil
	}
	afterBackup := options.Restored != nil && d.Cutoff().After(options.Restored.At)
	// After a rollback to before the first marker, the age of the index is not known.
	undated := c.GetRestoration().GetOutdated() && c.GetRestoration().GetTakenAt() == c.GetCreatedAt()
	if !afterBackup || undated {
		foreign := !known && record.Cluster != c.GetClusterId() && (options.Restored == nil || !record.IsOf(c))
		// A new cluster may have got a segment from before the cutoff, through a dead letter. That is no contradiction.
		block, err := i.contradiction(ctx, d, foreign, foreign && options.Restored != nil)
		deleteIt := doctor.DeleteUntil(d.Message())
		switch {
		case err != nil:
			return err
		case block != "" && foreign && options.Restored == nil:
			return fmt.Errorf("this index has gone on without it, and lists %s; to keep such data, run %s; "+
				"if it must go, run %s, and repeat this command", block, shell.Command("rebuild -leave-out ?", record.ID()), deleteIt)
		case block != "" && !foreign:
			report.Warnings = append(report.Warnings, fmt.Sprintf("%s, of %s, is not applied: %s has data from before and after "+
				"its cutoff, and can only be deleted whole; see skerry doctor", record.ID(), d, block))
			return nil
		case block != "":
			report.Warnings = append(report.Warnings, fmt.Sprintf("%s, of %s, is not applied: this index has gone on without it, "+
				"as %s shows; if the data must go, run %s", record.ID(), d, block, deleteIt))
			return nil
		}
	}
	if !known || afterBackup {
		report.Deletions = append(report.Deletions, AppliedDeletion{record.ID(), d})
		i.client.Progress.Warn(fmt.Sprintf("applies: the deletion of %s; if that was a mistake, start over with -leave-out %s", d, record.ID()))
	}
	options.Tombstones.Removed.NoteDeletion(d.Message())
	if options.DryRun {
		return nil
	}
	if !known && options.Restored != nil {
		if err := i.noteSegments(ctx, d.Tenant); err != nil {
			return err
		}
	}
	action := &nodev1.OperateRequest_ApplyRecord{ApplyRecord: record.ID()}
	response, err := i.operator.operateWithRetry(ctx, &nodev1.OperateRequest{Action: action})
	if err == nil && !response.GetChanged() {
		err = errors.New("the router runs an older release: upgrade it")
	}
	return err
}

// noteSegments keeps the segments of a tenant for Blocks, so that the catch-up finds those whose objects are gone.
func (i *Index) noteSegments(ctx context.Context, tenant string) (err error) {
	if _, noted := i.segments[tenant]; noted {
		return nil
	}
	i.segments[tenant] = nil
	i.blocksOf(ctx, tenant, func(block *metastorev1.BlockMeta, failure error) bool {
		err = failure
		if err == nil && block.TenantName() == "" {
			i.segments[tenant] = append(i.segments[tenant], block)
		}
		return true
	})
	return err
}

// AppliedDeletion is a deletion that a scan has applied from its record.
type AppliedDeletion struct {
	ID string `json:"id"`
	backup.Deletion
}

// contradiction returns the object of an indexed block that forbids applying a deletion which is older than the index, or "".
// That is a block with data from both sides of the cutoff, because the later data would be deleted too. If the deletion
// is foreign, it is any block that it covers: the index then came from elsewhere, as by a switch after a trial.
func (i *Index) contradiction(ctx context.Context, d backup.Deletion, foreign, inSegments bool) (found string, err error) {
	look := func(block *metastorev1.BlockMeta, failure error) bool {
		err = failure
		if d.Message().HidesAny(block) && (inSegments || block.GetCompactionLevel() > 0) {
			found = NewRemoval(block).Object
		}
		return found == ""
	}
	if foreign {
		i.blocksOf(ctx, d.Tenant, look)
		return found, err
	}
	later := d.Cutoff().Add(laterDataMargin).UnixMilli()
	request := &metastorev1.QueryMetadataRequest{TenantId: []string{d.Tenant}, StartTime: later, EndTime: later, Query: "{}"}
	response, err := ask(ctx, i.client, i.queries.QueryMetadata, request)
	for _, block := range response.GetBlocks() {
		look(block, nil)
	}
	return found, err
}
