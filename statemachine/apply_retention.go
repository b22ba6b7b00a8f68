package statemachine

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/buckets"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/jobs"
	"github.com/skerrydb/skerry/storage/kv"
)

var errNoTombstone = errors.New("each expired index shard needs a valid and unique tombstone name")

// maxNameBytes limits the names of jobs and tombstones, because they are used as keys.
const maxNameBytes = 16 << 10

// dataShard identifies a tenant's data shard, or a stream if the tenant is empty.
type dataShard struct {
	tenant string
	shard  uint32
}

// succeeded returns the result of a command that was applied, with its outcome as the payload.
func succeeded(outcome interface{ MarshalVT() ([]byte, error) }) (*raftlogv1.Result, error) {
	payload, err := outcome.MarshalVT()
	result := results.OK()
	result.Payload = payload
	return result, err
}

func refuseRetention(u *update, decision *raftlogv1.RetentionDecision) *raftlogv1.Result {
	if refused := u.stale(decision.GetLeaderEpoch()); refused != nil {
		return refused
	}
	names := map[string]bool{}
	for _, expired := range decision.GetShards() {
		name := expired.GetTombstone()
		if name == "" || len(name) > maxNameBytes || names[name] {
			return results.Invalid(fmt.Errorf("%w: got %.64q", errNoTombstone, name))
		}
		names[name] = true
	}
	return nil
}

// applyRetention removes expired index shards and takes their blocks out of the compaction queue. Each removed index shard gets a
// tombstone, which takes effect after an extra delay (the parameter named kept). If an index shard has changed since the leader
// made the decision, it stays until the next retention sweep. If a job's sources are removed, the job keeps running, but its
// results are dropped (see decided.complete).
func applyRetention(u *update, decision *raftlogv1.RetentionDecision, kept time.Duration, spared *sparing) (*raftlogv1.RetentionOutcome, error) {
	if _, err := u.openCompaction(); err != nil {
		return nil, err
	}
	outcome := &raftlogv1.RetentionOutcome{}
	gone := map[dataShard]map[uint64]bool{}
	var order []dataShard
	unseen := map[dataShard]bool{}
	for _, expired := range decision.GetShards() {
		key := index.ShardKey{Partition: expired.GetPartition(), Shard: expired.GetShard(), Tenant: expired.GetTenant()}
		key.Keyspace, key.Point = clusterv1.BlockPoint(key.Tenant, key.Shard)
		indexed, err := u.indexUpTo(key)
		if err != nil {
			return nil, err
		}
		of := dataShard{key.Tenant, key.Shard}
		unseen[of] = unseen[of] || indexed
		revision, exists, err := u.index.Revision(key)
		if err != nil {
			return nil, err
		}
		if !exists || spared.spares(expired, unseen[of] || revision != expired.GetRevision()) || u.decides(key.Tenant, key.Shard) != nil {
			outcome.Skipped++
			continue
		}
		if u.expiresBlocks && expired.GetBefore() != 0 {
			if err := expireBlocks(u, expired, key, outcome); err != nil {
				return nil, err
			}
			continue
		}
		if err := expireShard(u, expired, key, kept, outcome); err != nil {
			return nil, err
		}
		if gone[of] == nil {
			gone[of], order = map[uint64]bool{}, append(order, of)
		}
		gone[of][key.Partition] = true
	}
	for _, of := range order {
		err := u.tables.queue.Forget(of.tenant, of.shard, func(id ulid.ULID) bool { return gone[of][index.PartitionOf(id)] })
		if err != nil {
			return nil, err
		}
	}
	return outcome, nil
}

// indexUpTo checks whether the tombstone of an index shard would also delete the object of an unindexed block. If so, retention has planned the
// removal without seeing that block. indexUpTo then indexes all unindexed blocks of the tenant and data shard, and returns true.
func (u *update) indexUpTo(key index.ShardKey) (bool, error) {
	head, err := u.headOf(key)
	if err != nil {
		return false, err
	}
	if found, err := head.HasUpTo(endOfPartition(key.Partition)); !found || err != nil {
		return false, err
	}
	return true, u.indexBlocksOf(head)
}

// expireShard removes one index shard and adds a tombstone for it. If the tombstone is delayed, it is undoable, and
// a new block in the same partition cancels the tombstone. The reason is that an import or a rebuild may bring a block
// back during the delay, and that block needs its object.
func expireShard(u *update, expired *raftlogv1.ExpiredShard, key index.ShardKey, kept time.Duration, outcome *raftlogv1.RetentionOutcome) error {
	services, err := u.noteShardLeaving(key)
	if err != nil {
		return err
	}
	earlier, err := u.tables.tombstones.Get(expired.GetTombstone())
	if err != nil {
		return err
	}
	if earlier != nil { // The new tombstone replaces it, and so covers objects that were not read.
		services = nil
	}
	blocks, objectBytes, err := u.index.Drop(key)
	if err != nil {
		return err
	}
	if err := u.noteChange(key.Partition); err != nil {
		return err
	}
	u.header.blocks -= blocks
	u.header.objectBytes -= objectBytes
	outcome.Shards++
	outcome.Blocks += blocks
	outcome.ObjectBytes += objectBytes
	return u.addTombstone(&raftlogv1.Tombstone{
		Name: expired.GetTombstone(), Tenant: key.Tenant, Shard: key.Shard, Partition: key.Partition, Since: u.header.logTime + int64(kept), Yields: kept > 0,
		Services: services,
	})
}

// expireBlocks is like expireShard, but removes only the blocks whose data has expired, and names them in its tombstones.
// A partition's tombstone would also delete the objects of the blocks that stay, here or in an older partition.
func expireBlocks(u *update, expired *raftlogv1.ExpiredShard, key index.ShardKey, outcome *raftlogv1.RetentionOutcome) error {
	var blocks []index.Listed
	whole := true
	err := index.NewReader(u.tx, u.cache).EachBlock(key, func(block index.BlockInfo) {
		if block.Max >= expired.GetBefore() {
			whole = false
			return
		}
		blocks = append(blocks, block.Listed)
		outcome.Blocks++
		outcome.ObjectBytes += block.ObjectBytes
	})
	if err != nil {
		return err
	}
	gone := map[ulid.ULID]bool{}
	for _, block := range blocks {
		if _, err := u.removeBlock(key, block.ID); err != nil {
			return err
		}
		gone[block.ID] = true
	}
	if whole {
		if _, _, err := u.index.Drop(key); err != nil {
			return err
		}
		outcome.Shards++
	}
	for _, t := range blockTombstones(key, blocks) {
		t.Name = fmt.Sprintf("%s %d %s", expired.GetTombstone(), u.header.applied, t.Blocks[0])
		t.Since = u.header.logTime + int64(RetentionKept)
		t.Yields = true
		if err := u.addTombstone(t); err != nil {
			return err
		}
	}
	if whole && u.takesOrphans {
		if err := u.buryOrphans(expired); err != nil {
			return err
		}
	}
	return u.tables.queue.Forget(key.Tenant, key.Shard, func(id ulid.ULID) bool { return gone[id] })
}

// buryOrphans adds a tombstone for a partition whose blocks were removed by name, so that the objects which the index
// does not know are deleted too. That tombstone would also delete older objects, so it is left out if an older block stays.
func (u *update) buryOrphans(expired *raftlogv1.ExpiredShard) error {
	t := &raftlogv1.Tombstone{
		Name: expired.GetTombstone(), Tenant: expired.GetTenant(), Shard: expired.GetShard(), Partition: expired.GetPartition(),
		Since: u.header.logTime + int64(RetentionKept), Yields: true, Orphans: true,
	}
	if live, err := coversLiveBlock(u, t); live || err != nil {
		return err
	}
	return u.addTombstone(t)
}

// sparePartition drops the yielding tombstones of partitions that would delete a new block's object. From data format 13
// on, a vacant index shard takes the place of the newest one. Retention removes that shard once no older block is left,
// and its tombstone then covers the same objects again (invariant late-blocks-leave-no-orphans).
func (u *update) sparePartition(tenant string, shard uint32, id ulid.ULID) error {
	key := index.KeyOf(id, tenant, shard)
	newest, err := u.tables.tombstones.DropYielding(tenant, shard, key.Partition)
	if newest == 0 || err != nil {
		return err
	}
	key.Partition = newest
	return u.keepDue(key)
}

// keepDue creates a vacant index shard unless the shard exists, so that retention will give its partition a tombstone,
// which collects the orphaned objects. It deletes nothing itself, so all rules of retention apply.
func (u *update) keepDue(key index.ShardKey) error {
	if !clusterv1.FeatureOrphanCollection.In(u.header.format) {
		return nil
	}
	if err := u.noteChange(key.Partition); err != nil {
		return err
	}
	return u.index.Create(key, u.header.applied)
}

// ApprovalsMax is the maximum number of retention approvals that can be active at once.
const ApprovalsMax = 100

var (
	errSweep    = errors.New("malformed retention sweep")
	errApproval = errors.New("malformed retention approval")
)

// The retention record is stored in the header's bucket because, like the header, it changes with time and not with the data.
var retentionKey = []byte("retention")

// sweepRetention removes expired index shards, and records the progress of retention. The sweep is refused if the retention record has changed
// since the sweep was planned, because the sweep may rely on an operator's approval that has ended. The command can carry a RetentionMark, which
// says that retention has now examined all index shards, and ends all approvals. The RetentionMark is stored only if no index shard was skipped.
func sweepRetention(u *update, _ *raftlogv1.Command, sweep *raftlogv1.RetentionSweep) (*raftlogv1.Result, error) {
	if sweep.GetDecision() == nil || sweep.GetMark() != nil && sweep.GetMark().GetAt() <= 0 {
		return results.Invalid(errSweep), nil
	}
	if refused := refuseRetention(u, sweep.GetDecision()); refused != nil {
		return refused, nil
	}
	record, err := loadRetention(u.tx)
	if err != nil {
		return nil, err
	}
	if record.GetRevision() != sweep.GetRecord() {
		return results.Conflict("the retention record has changed since the retention sweep was planned: the record's revision was %d, and is now %d",
			sweep.GetRecord(), record.GetRevision()), nil
	}
	spared, err := newSparing(u)
	if err != nil {
		return nil, err
	}
	outcome, err := applyRetention(u, sweep.GetDecision(), RetentionKept, spared)
	if err != nil {
		return nil, err
	}
	if sweep.GetMark() != nil && outcome.GetSkipped() == 0 {
		undos := slices.DeleteFunc(record.GetTenantUndos(), func(undo *raftlogv1.TenantUndo) bool {
			return undo.GetAt()+int64(RetentionKept) < u.header.logTime
		})
		if err := storeRetention(u, &raftlogv1.RetentionRecord{Mark: sweep.GetMark(), TenantUndos: undos}); err != nil {
			return nil, err
		}
	}
	return succeeded(outcome)
}

// approveRetention records an operator's approval of an unusually large removal by retention. The approval ends once retention has
// examined all index shards (see RetentionMark).
func approveRetention(u *update, _ *raftlogv1.Command, approval *raftlogv1.RetentionApproval) (*raftlogv1.Result, error) {
	if approval.GetPeriod() <= 0 || approval.GetUntil() <= 0 || len(approval.GetTenant()) > maxNameBytes {
		return results.Invalid(fmt.Errorf("%w: it needs a retention period and an end time", errApproval)), nil
	}
	record, err := loadRetention(u.tx)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(record.GetApprovals(), func(a *raftlogv1.RetentionApproval) bool { return proto.Equal(a, approval) }) {
		return results.Already(), nil
	}
	if len(record.GetApprovals()) >= ApprovalsMax {
		return results.Conflict("the limit of %d active retention approvals is reached: wait until retention has removed the data approved for removal",
			ApprovalsMax), nil
	}
	record.Approvals = append(record.Approvals, approval)
	return results.OK(), storeRetention(u, record)
}

// loadRetention returns the progress of retention. The record is empty if retention has never run.
func loadRetention(tx *kv.Tx) (*raftlogv1.RetentionRecord, error) {
	record := &raftlogv1.RetentionRecord{}
	if err := record.UnmarshalVT(buckets.Get(tx, headerBucket, retentionKey)); err != nil {
		return nil, fmt.Errorf("statemachine: malformed retention record: %w", err)
	}
	return record, nil
}

func storeRetention(u *update, record *raftlogv1.RetentionRecord) error {
	bucket, err := u.tx.CreateBucketIfNotExists(headerBucket)
	if err != nil {
		return err
	}
	record.Revision = u.header.applied
	return buckets.PutMessage(bucket, retentionKey, record)
}

// RetentionKept is the extra delay before the tombstones of a retention sweep take effect. During this time the objects stay in
// the bucket, and the sweep can be undone.
const RetentionKept = 24 * time.Hour

// sparing decides which expired index shards a retention sweep must keep even though they have not changed since the sweep was
// planned. Sweeps of data format 1 keep no such shards, and use a nil *sparing.
type sparing struct {
	// compacted holds the partitions with segments that a worker is compacting. If retention removed those segments, the job's
	// results would be discarded and their objects deleted. That is unsafe, because live blocks may have the same ids as the
	// results, and only the tenant's own group can know whether such blocks exist.
	compacted map[dataShard]map[uint64]bool
	// stuck is true for data shards in which a partition is kept. Later partitions must stay too, because their tombstones would
	// also delete the objects of the kept partition.
	stuck map[dataShard]bool
}

func newSparing(u *update) (*sparing, error) {
	s := &sparing{compacted: map[dataShard]map[uint64]bool{}, stuck: map[dataShard]bool{}}
	for state, err := range jobs.NewView(u.tx).List(0, true, 0) {
		if err != nil {
			return nil, err
		}
		if state.GetLeaseExpiresAt() <= u.header.logTime {
			continue // the lease has expired, so the worker may be gone
		}
		sources, err := parseIDs(state.GetJob().GetSources())
		if err != nil {
			return nil, err
		}
		of := dataShard{state.GetJob().GetTenant(), state.GetJob().GetShard()}
		if s.compacted[of] == nil {
			s.compacted[of] = map[uint64]bool{}
		}
		for _, id := range sources {
			s.compacted[of][index.PartitionOf(id)] = true
		}
	}
	return s, nil
}

// spares reports whether the sweep must keep an expired index shard. A shard that has changed since the sweep was planned is always
// kept. The caller must pass the index shards in partition order.
func (s *sparing) spares(expired *raftlogv1.ExpiredShard, changed bool) bool {
	if s == nil {
		return changed
	}
	of := dataShard{expired.GetTenant(), expired.GetShard()}
	s.stuck[of] = s.stuck[of] || changed || s.compacted[of][expired.GetPartition()]
	return s.stuck[of]
}
