package statemachine

import (
	"errors"
	"fmt"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/refusal"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/replaced"
	"github.com/skerrydb/skerry/statemachine/internal/results"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// ErrWrongSpan means that a request names a part of the hash space that does not contain the request's block.
var ErrWrongSpan = refusal.ErrWrongSpan

var errBuried = errors.New(refusal.Buried + ", and so its object too: " +
	"once that is done, upload the object again, and repeat the write; see: skerry tombstones list")

// addBlock indexes a block and queues it for compaction. It ignores a block that is already indexed or was already compacted.
func addBlock(u *update, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	block, err := u.blocks.Decode(command.GetPayload())
	if err != nil {
		return results.Invalid(err), nil
	}
	if err := metastorev1.ValidateBlock(block); err != nil {
		return results.Invalid(err), nil
	}
	keyspace, point := clusterv1.BlockPoint(block.TenantName(), block.GetShard())
	if ref := command.GetRange(); ref.GetKeyspace() != keyspace || !ref.Contains(point) {
		return results.Invalid(ErrWrongSpan), nil
	}
	if refused := u.owns(command.GetRange()); refused != nil {
		return refused, nil
	}
	id, err := metastorev1.ParseID(block.GetId())
	if err != nil {
		return nil, err
	}
	tables, err := u.openWaiting()
	if err != nil {
		return nil, err
	}
	tenant, shard, level := block.TenantName(), block.GetShard(), block.GetCompactionLevel()
	if tables.tombstones.Compacted(tenant, shard, id) {
		return results.Already(), nil // the block was compacted, so its data is in another block
	}
	// Only commands of data format 8 or later write to the table of replaced blocks, so this check does not change the results of
	// commands in older Raft logs.
	owner := replaced.Owner{Tenant: tenant, Shard: shard}
	if known, err := tables.replaced.Has(owner, id); known || err != nil {
		return results.Already(), err
	}
	// Segments have no tenant. They are kept, and only the deleted tenant's datasets in them are hidden.
	if until, deleted := u.deleted.Until(keyspace, tenant); deleted && id.Time() <= until {
		return u.ignoreDeleted(block, id, int64(until))
	}
	if refused, err := u.refuseLaterData(block, id); refused != nil || err != nil {
		return refused, err
	}
	if err := u.sparePartition(tenant, shard, id); err != nil {
		return nil, err
	}
	// A tombstone that is left does not yield, so a worker will delete the block's object (invariant no-adds-under-deletion).
	if clusterv1.FeatureOrphanCollection.In(u.header.format) && tables.tombstones.Buried(tenant, shard, index.PartitionOf(id)) {
		return results.Invalid(errBuried), nil
	}
	if u.remembers {
		if err := tables.replaced.NoteAdd(owner, u.header.logTime); err != nil {
			return nil, err
		}
	}
	added, err := u.fileBlock(index.KeyOf(id, tenant, shard), id, block)
	if err != nil {
		return nil, err
	}
	if !added {
		return results.Already(), nil
	}
	return results.OK(), u.enqueue(queue.Key{Tenant: tenant, Shard: shard, Level: level}, id, u.header.logTime)
}

// headOf returns the head row (the list of unindexed blocks) for the tenant and data shard of an index shard. It returns nil if
// that tenant and data shard cannot have unindexed blocks.
func (u *update) headOf(key index.ShardKey) (*heads.Open, error) {
	if key.Keyspace != clusterv1.Keyspace_KEYSPACE_TENANT {
		return nil, nil
	}
	return u.startedHead(key.Tenant, key.Shard)
}

// storedBlock returns an indexed or unindexed block with all its datasets, or nil if the group lacks it.
func (u *update) storedBlock(key index.ShardKey, id ulid.ULID) (*metastorev1.BlockMeta, error) {
	head, err := u.headOf(key)
	if err != nil {
		return nil, err
	}
	var encoded []byte
	if head != nil && head.Has(id) {
		encoded, err = head.Read(id)
	} else {
		encoded, err = u.index.Entry(key, id, u.header.applied)
	}
	if encoded == nil || err != nil {
		return nil, err
	}
	return metastorev1.DecodeBlock(encoded)
}

// removeBlock removes a block from the index, or from the list of unindexed blocks that holds it, and updates the group's totals.
func (u *update) removeBlock(key index.ShardKey, id ulid.ULID) (bool, error) {
	if err := u.noteLeaving(key, id); err != nil {
		return false, err
	}
	head, err := u.headOf(key)
	if err != nil {
		return false, err
	}
	if head != nil && head.Has(id) {
		entry, err := head.Remove(id)
		u.header.blocks--
		u.header.objectBytes -= entry.ObjectBytes
		return true, err
	}
	if key.Tenant != "" {
		if err := u.noteChange(key.Partition); err != nil {
			return false, err
		}
	}
	objectBytes, existed, err := u.index.Remove(key, id, u.header.applied)
	if existed && err == nil {
		u.header.blocks--
		u.header.objectBytes -= objectBytes
	}
	return existed, err
}

// fileBlock adds a block to the index and to the group's totals. It returns false if the group already has the block.
func (u *update) fileBlock(key index.ShardKey, id ulid.ULID, block *metastorev1.BlockMeta) (bool, error) {
	head, err := u.headOf(key)
	if err != nil || head != nil && head.Has(id) {
		return false, err
	}
	if head != nil {
		head.Raise(id)
	}
	block, err = u.blocks.Whole(block)
	if err != nil {
		return false, err
	}
	size := block.GetSize()
	if err := u.noteChange(index.PartitionOf(id)); err != nil {
		return false, err
	}
	added, err := u.index.Add(key, id, block, u.header.applied)
	if added && err == nil {
		u.header.blocks++
		u.header.objectBytes += size
	}
	return added, err
}

// ignoreDeleted returns the result of adding a block whose id is not newer than its tenant's deletion. The result has a message if the
// block may hold data that should be kept: a compacted block's id has the time of its first source, so its data can be newer.
func (u *update) ignoreDeleted(block *metastorev1.BlockMeta, id ulid.ULID, until int64) (*raftlogv1.Result, error) {
	if block.GetCompactionLevel() == 0 || block.GetMaxTime() <= until {
		return results.Already(), nil
	}
	if listed, err := u.hasBlock(block.TenantName(), block.GetShard(), id); listed || err != nil {
		return results.Already(), err
	}
	result := results.Already()
	result.Message = fmt.Sprintf("the block has data from after its tenant's deletion at %s, but its id is older than the deletion",
		time.UnixMilli(until).UTC().Format(time.RFC3339Nano))
	return result, nil
}
