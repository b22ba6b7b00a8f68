// Package retention decides which parts of the index one sweep removes. It removes whole index shards (partition, tenant, data
// shard) whose data is past the tenant's retention period.
//
// A tenant's cutoff is the current time minus its retention period. An index shard is removed if both its data and the grace
// period after its partition end before the cutoff:
//
//	─────┬──────────────┬─────────────┬─────┬─────────────► creation time
//	     │  partition   │    grace    │   cutoff
//
// A removed shard leaves a tombstone, which makes a worker delete all objects in the shard's folder that were created before the
// partition's end. So the partitions of one tenant and shard are removed oldest first, and none is removed while an older one
// still has live blocks.
//
// Segments hold data of many tenants, most of which belong to other groups. A sweep therefore uses the tenants recorded for the
// segments, not the tenants that this group owns. Segments are kept until the data of every tenant in them has expired.
// Their partition gets a tombstone only after the longest period of all, because its folder may hold unindexed segments.
//
// A sweep reads the blocks of an index shard only if its data ends long after its partition; see outliers.go.
package retention

import (
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/skerrydb/skerry/planner"
)

// View gives a sweep a consistent snapshot of a group's index. Lists are lazy and have a documented order. A list that fails
// yields the error as its last element.
type View interface {
	// Rows lists the index shards that come after the given place, sorted by partition, tenant and shard. The place need
	// not exist, so a sweep can skip rows. The zero Place starts at the beginning.
	Rows(after Place) iter.Seq2[Row, error]
	// TenantsOf lists the tenants that have data in the segments of an index shard, sorted by name, each with the end time of its
	// data. A tenant whose segments were all compacted may still be listed.
	TenantsOf(partition planner.Time, shard uint32) iter.Seq2[TenantEnd, error]
	// OldestLive finds the oldest partition in which a tenant (empty for segments) and
	// data shard has live blocks.
	OldestLive(tenant string, shard uint32) (partition planner.Time, found bool, err error)
	// BlocksAt lists the blocks of an index shard.
	BlocksAt(Place) ([]Block, error)
	// NextLive is like OldestLive, for the partitions after the given one.
	NextLive(after Place) (partition planner.Time, found bool, err error)
}

// Block is the summary of a block.
type Block struct {
	ID string
	// DataEnd is in Unix milliseconds, inclusive.
	DataEnd int64
	Bytes   uint64
	// Shrinks means that a compaction, merge or rewrite will replace the block, so its size is no reason to remove data
	// (invariant backlog-removes-nothing). Only a SizeView needs to set it.
	Shrinks bool
	// DataStart is in Unix milliseconds. Only a SizeView needs to set it.
	DataStart int64
}

// Place is the position of an index shard in the order of View.Rows.
type Place struct {
	// Partition is the start time of the partition.
	Partition planner.Time
	// Tenant is empty for segments.
	Tenant string
	Shard  uint32
}

// Row is the summary of an index shard.
type Row struct {
	Place
	// DataEnd is the end of the shard's data, in Unix milliseconds, inclusive. It never decreases.
	DataEnd int64
	// Blocks counts the live blocks, and Bytes is the size of their objects. Both may be 0.
	Blocks, Bytes uint64
	// Revision changes whenever the index shard changes.
	Revision uint64
	// Born is the index of the Raft entry that created the index shard. It may be higher than the true index, but never lower.
	Born uint64
}

// TenantEnd is the end of one tenant's data in some segments.
type TenantEnd struct {
	// Tenant is empty for datasets without a tenant.
	Tenant string
	// DataEnd is in Unix milliseconds, inclusive.
	DataEnd int64
}

// PartitionDuration is the length of a partition. It must never change.
const PartitionDuration = 6 * time.Hour

// TombstoneName returns the name of an index shard's tombstone. The name is unique. For an index shard of segments it contains an
// empty tenant name, which no real tenant can have. It also cannot clash with the name of a compaction tombstone: those are named
// after their jobs, and job names contain no space, whereas this name does.
func TombstoneName(place Place) string {
	start := time.Unix(0, int64(place.Partition)).UTC().Format("2006-01-02 15:04:05")
	return fmt.Sprintf("%s (%v)-T%s-S%d", start, PartitionDuration, place.Tenant, place.Shard)
}

// IsTombstoneName reports whether a sweep has made the tombstone with this name. Only those names start with a date.
func IsTombstoneName(name string) bool {
	start, _, _ := strings.Cut(name, " (")
	_, err := time.Parse(time.DateTime, start)
	return err == nil
}
