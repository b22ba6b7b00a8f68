// Package rebuild compares the block objects in a bucket with a cluster's index, and adds the blocks that the index lacks. That
// is possible because each object ends with a footer that holds its metadata.
//
//	shard by shard: objects ──┬─► index: which of them are known
//	                          └─► footers of the others ──► verdicts ──► Index.Add
//
// Not every unindexed object is a lost block. A compacted block stays in the bucket until a worker deletes it, and adding it
// again would duplicate its data. Footers do not name a block's sources. So the package decides in three steps, none of which
// does I/O: it collects the facts about each object (facts.go), compares which blocks have which profiles (comparison.go), and
// selects blocks that have each profile once (selection.go).
package rebuild

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/profileids/copies"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// Index is the part of a cluster's API that looks up and adds blocks.
type Index interface {
	// Lookup returns those of the given blocks that are indexed, in any order. The tenant is empty for segments. Callers pass at
	// most LookupMax ids.
	Lookup(ctx context.Context, tenant string, shard uint32, ids []string) ([]*metastorev1.BlockMeta, error)
	// Query returns the indexed blocks of all shards that have a service's data in a range of Unix milliseconds.
	Query(ctx context.Context, service copies.Service, from, to int64) ([]*metastorev1.BlockMeta, error)
	// Add adds blocks, except those that are already indexed or have a tombstone. Callers pass at most Options.Concurrency blocks.
	Add(ctx context.Context, blocks []*metastorev1.BlockMeta) (Refusals, error)
}

// Refusals holds the reason for each block that the index will never accept.
type Refusals map[*metastorev1.BlockMeta]string

// LookupMax is the maximum number of ids in one Lookup.
const LookupMax = 200

// Options select the blocks to add, and configure the run.
type Options struct {
	// Since skips blocks created before this time. The zero value skips none.
	Since time.Time
	// Tenant, if set, skips other tenants' blocks, and segments without data of this tenant.
	Tenant string
	// MinAge skips newer objects, because their writers may be about to add them.
	MinAge time.Duration
	// Doubtful also adds the blocks that would be classified as Compacted, Unfinished, Repeated or Overlapping.
	Doubtful bool
	// Overlapping is the operator's decision about blocks with the verdict Overlapping.
	Overlapping Decision
	// Removals, if set, returns the operators' removals of blocks, by object name.
	Removals func(context.Context) (map[string]*backup.Removal, error)
	// Unwanted is called for each object that a deletion or retention has removed, but that has no tombstone, so that the
	// caller gives it one. It may be nil, and is never called concurrently.
	Unwanted func(Leftover)
	// IgnoreSegment, if set, makes the index ignore later adds of a compacted segment.
	IgnoreSegment func(ctx context.Context, shard uint32, id string) error
	// Tombstones holds the cluster's known tombstones.
	Tombstones Tombstones
	// DeletionsEnd is when workers have finished the tombstones that the cluster had forgotten before Tombstones was read.
	// No block is added earlier.
	DeletionsEnd time.Time
	// Restored is set if the index was restored from a backup. Since and MinAge are then ignored.
	Restored *Restored
	// Undo also adds what the bucket's records say that retention has removed.
	Undo bool
	// DryRun adds nothing.
	DryRun bool
	// Concurrency limits the concurrent footer reads and adds.
	Concurrency int
	// Rate limits the footers read per second. 0 means no limit.
	Rate float64
	// Done reports whether an earlier run has finished a shard, which is then skipped. It may be nil.
	Done func(shard uint32) bool
	// Finished is called when a shard is complete. It may be nil.
	Finished func(shard uint32) error
	// MayChange is called before a shard's blocks are added or removed. An error ends the run. It may be nil.
	MayChange func(context.Context) error
	// Found is called with each object's verdict. It is never called concurrently.
	Found func(Finding)
	// Doubled is called for each duplicate block that can be removed; see Repeat. It may be nil, and is never called
	// concurrently.
	Doubled func(Repeat)
	// Absent is called by Check for each indexed block without an object. It may be nil, and is never called concurrently.
	Absent func(*metastorev1.BlockMeta)
	// Leftover is called by Check for each object that can be deleted. If it is nil, that expensive search is skipped. It is
	// never called concurrently.
	Leftover func(Leftover)
	// CurrentTombstones, if set, fetches the tombstones again. Compaction continues during a scan, so a leftover may have a tombstone by now.
	CurrentTombstones func(context.Context) (Tombstones, error)
	// Progress is called whenever the counts change. It may be nil, and is never called concurrently.
	Progress func(Counts)
	// Now is the reference time for the age of objects.
	Now time.Time
}

// Decision says what happens to blocks that have profiles which the index lacks, and others which it has.
type Decision string

const (
	// Undecided leaves such blocks out, and counts them as a problem.
	Undecided Decision = ""
	// AddOverlapping adds them, so that the shared profiles count twice.
	AddOverlapping Decision = "add"
	// SkipOverlapping leaves them out, and gives up their other profiles.
	SkipOverlapping Decision = "skip"
)

// Unsettled returns the verdicts that keep a restore open.
func (d Decision) Unsettled() []Verdict {
	if d == Undecided {
		return []Verdict{Absent, Busy, Refused, Overlapping}
	}
	return []Verdict{Absent, Busy, Refused}
}

// Counts summarizes the findings of a run.
type Counts struct {
	// Objects counts the block objects examined. Strays counts the objects whose names are not valid block names.
	Objects uint64 `json:"objects"`
	Strays  uint64 `json:"other_objects"`
	Footers uint64 `json:"footers_read"`
	// Compared counts the datasets whose profiles were read. Unproven counts the findings with that field set.
	Compared uint64 `json:"datasets_compared"`
	Unproven uint64 `json:"unproven,omitempty"`
	// Entries counts the blocks listed from the index.
	Entries uint64 `json:"entries_read,omitempty"`
	// OverlapDoubles and OverlapLoses count the profiles that AddOverlapping would double, and that SkipOverlapping would
	// lose. They are set only if the operator has yet to decide, and omit the profiles that cannot be read.
	OverlapDoubles uint64 `json:"overlapping_add_doubles,omitempty"`
	OverlapLoses   uint64 `json:"overlapping_skip_loses,omitempty"`
	// Verdicts counts the objects by verdict.
	Verdicts map[Verdict]uint64 `json:"verdicts"`
	// Shards counts the finished shards, out of ShardsAll.
	Shards    int `json:"shards"`
	ShardsAll int `json:"shards_all"`
}

// Run adds the blocks that the index lacks. It stops at the first error from the index or the whole bucket. It can safely be run again,
// because indexed blocks are not added twice.
func Run(ctx context.Context, bucket objects.Bucket, index Index, options Options) (Counts, error) {
	return scan(ctx, bucket, index, options, false)
}

// all processes the shards one at a time. Compaction never crosses shards, but a retried push may, so some segments wait
// until the end.
func (r *run) all(ctx context.Context) error {
	if err := r.listEntries(ctx); err != nil {
		return err
	}
	shards, err := r.shards(ctx)
	if err != nil {
		return err
	}
	if r.quarantined, err = r.directories(ctx, blockobject.QuarantinePrefix); err != nil {
		return err
	}
	// Read the removals after the index. A removal is recorded before it is applied, so its block is in one of the two.
	if r.options.Removals != nil {
		if r.removals, err = r.options.Removals(ctx); err != nil {
			return err
		}
	}
	if err := r.readRemoved(ctx); err != nil {
		return err
	}
	for name, removal := range r.removals {
		if location, ok := blockobject.Parse(name); ok && !removal.Duplicate {
			r.losses = append(r.losses, location)
		}
	}
	r.update(func(c *Counts) { c.ShardsAll = len(shards) })
	var waiting []uint32
	for _, shard := range shards {
		if r.options.Done != nil && r.options.Done(shard) {
			r.update(func(c *Counts) { c.Shards++ })
			continue
		}
		heldBefore := len(r.held)
		if err := r.shard(ctx, shard); err != nil {
			return fmt.Errorf("shard %d: %w", shard, err)
		}
		if len(r.held) > heldBefore {
			waiting = append(waiting, shard)
		} else if err := r.finish(shard); err != nil {
			return err
		}
		r.update(func(c *Counts) { c.Shards++ })
	}
	if err := r.settleHeld(ctx); err != nil {
		return err
	}
	return r.finish(waiting...)
}

// readRemoved reads what the bucket says about retention and migrations.
func (r *run) readRemoved(ctx context.Context) error {
	return r.options.Tombstones.Removed.ReadRecords(ctx, r.bucket, !r.options.Undo)
}

// finish reports shards as complete, unless the run has left something unsettled.
func (r *run) finish(shards ...uint32) error {
	left := r.counted().Verdicts
	unsettled := slices.ContainsFunc(r.options.Overlapping.Unsettled(), func(v Verdict) bool { return left[v] > 0 })
	if r.options.Finished == nil || unsettled {
		return nil
	}
	for _, shard := range shards {
		if err := r.options.Finished(shard); err != nil {
			return err
		}
	}
	return nil
}
