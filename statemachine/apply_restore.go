package statemachine

import (
	"errors"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/accepted"
	"github.com/skerrydb/skerry/statemachine/internal/buckets"
	"github.com/skerrydb/skerry/statemachine/internal/deletions"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/outbox"
	"github.com/skerrydb/skerry/statemachine/queue"
	"github.com/skerrydb/skerry/storage/kv"
)

var restoreKey = []byte("restore")

// loadRestore returns the progress of the group's restore from a backup. It is empty if the group was never restored.
func loadRestore(tx *kv.Tx) (*raftlogv1.RestoreProgress, error) {
	progress := &raftlogv1.RestoreProgress{}
	return progress, progress.UnmarshalVT(buckets.Get(tx, headerBucket, restoreKey))
}

// refuseDuringRestore refuses commands that touch data while a restore is in progress.
func (u *update) refuseDuringRestore(kind raftlogv1.Kind) *raftlogv1.Result {
	switch kind {
	case raftlogv1.Kind_KIND_INIT_GROUP, raftlogv1.Kind_KIND_CLAIM_LEADERSHIP, raftlogv1.Kind_KIND_RESTORE, raftlogv1.Kind_KIND_MARK:
		return nil
	}
	if u.restored.GetBackupId() == "" || u.restored.GetEnded() {
		return nil
	}
	return &raftlogv1.Result{
		Status: raftlogv1.Result_STATUS_ROUTE, Message: "the group is being restored",
		Route: &clusterv1.RouteError{Reason: clusterv1.RouteError_REASON_NOT_READY, GroupId: u.header.groupID},
	}
}

// restore applies one step of loading a backup into a new group.
func restore(u *update, _ *raftlogv1.Command, step *raftlogv1.RestoreStep) (*raftlogv1.Result, error) {
	if u.header.groupID == 0 {
		return u.owns(nil), nil
	}
	if err := checkRestore(step, u.header.groupID); err != nil {
		return results.Invalid(err), nil
	}
	result := results.OK()
	switch from := u.restored.GetBackupId(); {
	case from == "" && (len(u.ranges.Rows()) > 0 || u.header.blocks > 0 || u.received > 0):
		return results.Conflict("cannot restore into group %d: it already has data", u.header.groupID), nil
	case from != "" && from != step.GetBackupId():
		return results.Conflict("group %d was already loaded from another backup, %s", u.header.groupID, from), nil
	case u.restored.GetEnded() || step.GetPosition() != u.restored.GetPosition():
		result = results.Already()
	case step.GetEnd() != nil && step.GetEnd().GetBlocks() != u.header.blocks:
		return results.Conflict("group %d has %d blocks after the restore, but should have %d according to the backup",
			u.header.groupID, u.header.blocks, step.GetEnd().GetBlocks()), nil
	default:
		if err := u.restoreStep(step); err != nil {
			return nil, err
		}
	}
	var err error
	result.Payload, err = u.restored.MarshalVT()
	return result, err
}

func checkRestore(step *raftlogv1.RestoreStep, group uint64) error {
	if step.GetBackupId() == "" || len(step.GetBackupId()) > maxNameBytes || step.GetEnd() != nil && len(step.GetItems()) > 0 {
		return errors.New("a restore step needs a valid backup id, and cannot have both items and an end marker")
	}
	for _, r := range step.GetEnd().GetRanges() {
		if span := (&clusterv1.RangeRef{Keyspace: r.GetKeyspace(), Lo: r.GetLo(), Hi: r.GetHi()}); !span.Valid() || r.GetGroupId() != group {
			return fmt.Errorf("range %d is invalid, or does not belong to group %d", r.GetRangeId(), group)
		}
	}
	for i, item := range step.GetItems() {
		if err := checkSaved(item); err != nil {
			return fmt.Errorf("item %d: %w", step.GetPosition()+uint64(i), err)
		}
	}
	return nil
}

var errSaved = errors.New("the backup item is malformed, or was written by a newer release")

// checkSaved rejects a backup item that could not be stored, because failing to store it would stop all replicas.
func checkSaved(item *raftlogv1.Saved) (err error) {
	tenant := string(item.GetTenant())
	fits := len(tenant) <= metastorev1.MaxTenantBytes && (item.GetKeyspace() == ofStreams || item.GetKeyspace() == ofTenants)
	switch item.GetItem().(type) {
	case *raftlogv1.Saved_Rows, *raftlogv1.Saved_Timeline:
		err = index.CheckSaved(item)
	case *raftlogv1.Saved_Queue:
		q := item.GetQueue()
		fits = fits && q.GetLevel() < queue.Levels && len(q.GetBlocks()) == len(q.GetSince())
		_, err = parseIDs(q.GetBlocks())
	case *raftlogv1.Saved_Tombstone:
		t := item.GetTombstone()
		fits = fits && t.GetTenant() == tenant && !t.Assigned() && t.GetName() != "" && len(t.GetName()) <= kv.MaxKeySize/2
		_, err = parseIDs(t.GetBlocks())
	case *raftlogv1.Saved_Transfer:
		fits = fits && item.GetTransfer().GetTenant() == tenant && item.GetTransfer().GetStream() == item.GetShard()
		err = checkTransfer(item.GetTransfer(), &clusterv1.RangeRef{Keyspace: ofTenants})
	case *raftlogv1.Saved_Mark:
		fits = fits && tenant != "" && item.GetMark().GetIncarnation() > 0
	case *raftlogv1.Saved_DeletedUntil:
		fits = fits && tenant != ""
	case *raftlogv1.Saved_DeletedService:
		fits = fits && item.GetDeletedService().GetTenant() == tenant
		err = item.GetDeletedService().Check()
	case *raftlogv1.Saved_Replaced:
		fits = fits && (tenant == "") == (item.GetKeyspace() == ofStreams)
		err = replaced.Row{IDs: item.GetReplaced().GetIds()}.Check()
	case *raftlogv1.Saved_Unindexed:
		block := item.GetUnindexed()
		fits = fits && item.GetKeyspace() == ofTenants && tenant != "" && block.TenantName() == tenant && block.GetShard() == item.GetShard()
		err = metastorev1.ValidateBlock(block)
	default:
		fits = false
	}
	if !fits {
		return errSaved
	}
	return err
}

func (u *update) restoreStep(step *raftlogv1.RestoreStep) error {
	if _, err := u.openCompaction(); err != nil {
		return err
	}
	u.header.paused = true // pause compaction: the queued blocks may have been compacted and deleted since the backup
	for _, item := range step.GetItems() {
		if err := u.restoreItem(item); err != nil {
			return err
		}
	}
	if end := step.GetEnd(); end != nil {
		if err := u.endRestore(end); err != nil {
			return err
		}
	}
	u.restored = &raftlogv1.RestoreProgress{BackupId: step.GetBackupId(), Position: step.GetPosition() + uint64(len(step.GetItems())), Ended: step.GetEnd() != nil}
	return buckets.PutMessage(u.tx.Bucket(headerBucket), restoreKey, u.restored)
}

func (u *update) restoreItem(item *raftlogv1.Saved) error {
	tenant, shard := string(item.GetTenant()), item.GetShard()
	switch is := item.GetItem().(type) {
	case *raftlogv1.Saved_Queue:
		return u.restoreQueue(queue.Key{Tenant: tenant, Shard: shard, Level: is.Queue.GetLevel()}, is.Queue)
	case *raftlogv1.Saved_Tombstone:
		return u.tables.tombstones.Add(is.Tombstone)
	case *raftlogv1.Saved_DeletedUntil:
		return deletions.Put(u.tx, item.GetKeyspace(), tenant, &raftlogv1.Deletion{Until: is.DeletedUntil, At: u.header.logTime})
	case *raftlogv1.Saved_DeletedService:
		if err := u.enter(is.DeletedService.Feature().Format()); err != nil {
			return err
		}
		return deletions.PutServices(u.tx, item.GetKeyspace(), tenant, u.header.logTime, is.DeletedService)
	case *raftlogv1.Saved_Transfer:
		return u.reissue(is.Transfer)
	case *raftlogv1.Saved_Replaced:
		if err := u.enter(clusterv1.FeatureReplacedBlocks.Format()); err != nil {
			return err
		}
		// Restart the row's expiry timer, because the time that has passed since the backup must not count towards expiry.
		owner := replaced.Owner{Tenant: tenant, Shard: shard}
		return u.tables.replaced.Put(replaced.Row{Owner: owner, IDs: is.Replaced.GetIds(), ChangedAt: u.header.logTime})
	case *raftlogv1.Saved_Mark:
		if item.GetKeyspace() == ofStreams {
			return u.tables.outbox.Reincarnate(shard, tenant, is.Mark.GetIncarnation())
		}
		head, err := u.heads.Open(heads.Pair{Tenant: tenant, Shard: shard})
		if err != nil {
			return err
		}
		head.Mark = accepted.Mark{Incarnation: is.Mark.GetIncarnation(), Number: is.Mark.GetNumber(), DeletedUntil: is.Mark.GetDeletedUntil()}
		head.Changed()
		return nil
	case *raftlogv1.Saved_Unindexed:
		return u.restoreUnindexed(is.Unindexed)
	}
	var sums index.Sums
	err := index.Restore(u.tx, item, u.header.applied, &sums)
	u.header.blocks += sums.Blocks
	u.header.objectBytes += sums.ObjectBytes
	return err
}

// restoreUnindexed indexes a block that was unindexed in the backup. The index rows of its tenant and shard are already restored.
func (u *update) restoreUnindexed(block *metastorev1.BlockMeta) error {
	err := u.enter(clusterv1.FeatureUnindexedBlocks.Format())
	if err != nil {
		return err
	}
	id, err := metastorev1.ParseID(block.GetId())
	if err != nil {
		return err
	}
	_, err = u.fileBlock(index.KeyOf(id, block.TenantName(), block.GetShard()), id, block)
	return err
}

func (u *update) restoreQueue(key queue.Key, saved *raftlogv1.SavedQueue) error {
	ids, err := parseIDs(saved.GetBlocks())
	for i, id := range ids {
		if err == nil && u.index.Has(index.KeyOf(id, key.Tenant, key.Shard), id) { // skip missing blocks: a job's source may have been removed
			err = u.tables.queue.Push(key, id, saved.GetSince()[i])
		}
	}
	return err
}

// reissue puts a transfer from a backup into the outbox, and gives it the stream's next transfer number.
func (u *update) reissue(saved *raftlogv1.OutgoingTransfer) error {
	transfer := &raftlogv1.Transfer{MadeAt: u.header.logTime, DeletedUntil: saved.GetDeletedUntil()}
	for _, block := range saved.GetBlocks() {
		if err := outbox.Pack(transfer, block); err != nil {
			return err
		}
	}
	x, err := u.tables.outbox.Next(saved.GetStream())
	if err != nil {
		return err
	}
	return u.tables.outbox.Issue(saved.GetStream(), saved.GetTenant(), x, transfer)
}

func (u *update) endRestore(end *raftlogv1.RestoreEnd) (err error) {
	u.header.lastToken = max(u.header.lastToken, end.GetMarks().GetLastToken())
	u.header.logTime = max(u.header.logTime, end.GetMarks().GetLogTime()) + 1 // new jobs must count as created after all restored deletions
	if err = u.loadDeletions(u.tx); err != nil {
		return err
	}
	for _, r := range end.GetRanges() {
		if err := u.exchange(nil, r); err != nil {
			return err
		}
	}
	return u.retainMoved(end.GetMarks())
}
