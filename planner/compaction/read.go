package compaction

import (
	"iter"

	"github.com/skerrydb/skerry/planner"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// View is what planning reads: one consistent state of a group. Every list is lazy
// and sorted as said, so that a sorted table serves it with one seek and a step for
// each row taken. A list that fails yields its error last. Used by one goroutine.
type View interface {
	// OldestKeys lists the keys of a level that have blocks queued, by the time of
	// their oldest block, then shard, then tenant.
	OldestKeys(level uint32) iter.Seq2[Key, error]
	// FullKeys lists, in the same order, those keys that have at least blocksMin
	// blocks and whose oldest block was queued at from or later. A table that keeps
	// this order for another number than blocksMin must fail.
	FullKeys(level uint32, blocksMin int, from planner.Time) iter.Seq2[Key, error]
	// Blocks lists the queued blocks of a key in arrival order: by time, then id;
	// only those after a place, the zero place being before all.
	Blocks(level uint32, tenant string, shard uint32, after Place) iter.Seq2[Place, error]
	// Returned lists the batches of a level that failed jobs gave back, by NotBefore,
	// then the first block's id.
	Returned(level uint32) iter.Seq2[Batch, error]
	// OutboxFull tells whether a stream's outbox has no room for transfers.
	OutboxFull(shard uint32) (bool, error)
	// Tombstones lists those that are on no job, by Since, then name.
	Tombstones() iter.Seq2[Tombstone, error]
}

// SizeView is a View that also knows the sizes of segments.
type SizeView interface {
	// SegmentBytes returns the size of a segment's object, or 0 if there is no such segment.
	SegmentBytes(shard uint32, id string) (uint64, error)
}

// Key is the state of one queue: the blocks of one tenant (empty for segments), data
// shard and level that wait.
type Key struct {
	Tenant string
	Shard  uint32
	Level  uint32
	// When the block that waits longest was queued.
	Oldest planner.Time
	// How many wait; at least 1.
	Blocks int
}

// Place is a block's place in its queue.
type Place struct {
	// Log time at which the block was queued.
	At planner.Time
	// The block's ULID.
	ID string
}

// Batch is what a failed job gave back: blocks that are tried together again.
type Batch struct {
	Tenant string
	Shard  uint32
	Level  uint32
	// Block ids, ascending, at least one. No block is in two batches, nor queued, nor
	// in a job, so the first identifies the batch.
	Blocks []string
	// Failed jobs these blocks have been in since they were queued; at least 1.
	Attempts uint32
	// Not planned earlier; Never for those that wait for an operator.
	NotBefore planner.Time
}

// Name is the name of the job that the batch becomes.
func (b Batch) Name() string { return metastorev1.JobName(b.Blocks, b.Tenant, b.Shard, b.Level) }

// Tombstone stands for objects to delete.
type Tombstone struct {
	Name string
	// What it deletes: of which tenant (empty for segments) and data shard.
	Tenant string
	Shard  uint32
	// Since when it waits: its creation, or when its last job failed.
	Since planner.Time
}

// WhyKey says why the blocks of a key are not in a job yet. outboxFull is what
// View.OutboxFull says of its shard.
func WhyKey(key Key, config Config, now planner.Time, outboxFull bool) planner.Reason {
	if int(key.Level) >= len(config.Levels) {
		return planner.Reason{Code: planner.NothingDue}
	}
	rules := config.Levels[key.Level]
	due := key.Blocks >= rules.BlocksMax || key.Oldest.Add(rules.AgeMax) < now
	switch {
	case !due:
		return planner.Reason{
			Code: planner.WaitingForBlocks, Have: int64(key.Blocks), Want: int64(rules.BlocksMax), At: key.Oldest.Add(rules.AgeMax),
		}
	case outboxFull && key.Level == 0:
		return planner.Reason{Code: planner.OutboxFull, Have: int64(key.Shard)}
	}
	return planner.Reason{Code: planner.WaitingForPoll}
}

// WhyBatch says why the blocks that a failed job gave back are not in a job yet.
func WhyBatch(batch Batch, now planner.Time, outboxFull bool) planner.Reason {
	switch {
	case batch.NotBefore == planner.Never:
		return planner.Reason{Code: planner.Abandoned, Have: int64(batch.Attempts)}
	case batch.NotBefore > now:
		return planner.Reason{Code: planner.BackingOff, Have: int64(batch.Attempts) + 1, At: batch.NotBefore}
	case outboxFull && batch.Level == 0:
		return planner.Reason{Code: planner.OutboxFull, Have: int64(batch.Shard)}
	}
	return planner.Reason{Code: planner.WaitingForPoll}
}
