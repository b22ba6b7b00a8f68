package retention

import (
	"fmt"
	"time"

	"github.com/skerrydb/skerry/planner"
)

// This file decides whether the removals for a size limit need an approval (invariant only-new-profiles-displace).

const (
	// recentWindow covers the time that a new profile normally takes to reach a lasting block.
	recentWindow = 24 * time.Hour
	// A recent block's size is implausible beyond largestFactor times a typical size.
	largestFactor = 4
)

// Baseline records that a tenant has fitted its size limit. It divides the tenant's blocks into recent and old ones. New
// profiles only add to the recent ones, so they alone are the cause of an excess while the old ones stay within Room.
// The zero value means that the tenant is not known to have fitted.
type Baseline struct {
	Limit uint64
	// Since is the start of the oldest recent partition.
	Since planner.Time
	// Room is the part of the limit that the recent blocks did not take.
	Room uint64
}

// NewBaseline returns the baseline of a tenant whose present sizes are acceptable.
func NewBaseline(limit uint64, sizes Sizes, now planner.Time) Baseline {
	since := now.Add(-recentWindow)
	since -= since % planner.Time(PartitionDuration)
	var recent uint64
	for partition, bytes := range sizes {
		if partition >= since {
			recent += min(bytes, partitionBytesMax)
		}
	}
	// A tenant can be above its limit with data that must stay, or whose removal has just been approved.
	return Baseline{Limit: limit, Since: since, Room: max(limit, sizes.Total()) - recent}
}

// After returns the baseline after removals. The room that they free is for the profiles that have displaced them.
func (b Baseline) After(removals []Removal) Baseline {
	for _, r := range removals {
		if r.Partition < b.Since {
			b.Room -= min(b.Room, r.Bytes)
		}
	}
	return b
}

// Holds reports whether the baseline also applies to the given limit, which a lower limit does not.
func (b Baseline) Holds(limit uint64) bool { return b.Limit != 0 && b.Limit <= limit }

// excess describes a tenant that is above its size limit.
type excess struct {
	tenant string
	sizes  Sizes
	limit  uint64
	// The plan removes this many partitions, whose blocks have this mean size.
	partitions int
	meanBlock  uint64
}

// asks returns the reason why the removal of an excess needs an approval, or an empty string.
func (e excess) asks(view SizeView, record *Record, b Baseline) (string, error) {
	if record != nil {
		if undone := max(record.Undone, record.TenantUndone[e.tenant]); undone != 0 {
			return fmt.Sprintf("earlier removals were undone at %v", undone), nil
		}
	}
	recent, err := e.recentBlocks(view, b.Since)
	if err != nil {
		return "", err
	}
	total := e.sizes.Total()
	old := total - min(total, recent.bytes)
	implausible := recent.largest - min(recent.largest, largestFactor*max(recent.second, e.meanBlock))
	switch {
	case recent.largest > e.limit:
		return "a single block is larger than the size limit: the limit is mistyped, or the block has a wrong size", nil
	case !b.Holds(e.limit), old > b.Room+(e.limit-b.Limit), old+implausible > e.limit:
		return "new profiles alone have not put the tenant above its size limit: " +
			"the limit is new or lower, data was imported or restored, or a block has a wrong size", nil
	case e.partitions > int(recentWindow/PartitionDuration) && 2*e.partitions > len(e.sizes):
		return "the size limit would remove over half of the tenant's partitions at once", nil
	}
	return "", nil
}

// blockSizes holds the total size of some blocks, and the sizes of the two largest.
type blockSizes struct{ bytes, largest, second uint64 }

// recentBlocks measures the lasting blocks of the partitions from a time on. It leaves out those with much older
// profiles, because a client that sends old profiles makes an import too.
func (e excess) recentBlocks(view SizeView, since planner.Time) (sum blockSizes, err error) {
	for partition := range e.sizes {
		if partition < since {
			continue
		}
		blocks, err := LastingBlocks(view, partition, e.tenant)
		if err != nil {
			return sum, err
		}
		for _, block := range blocks {
			if fromMillis(block.DataEnd) > since.Add(-PartitionDuration) {
				sum.bytes = min(sum.bytes+block.Bytes, 2*partitionBytesMax)
				sum.second = max(sum.second, min(block.Bytes, sum.largest))
				sum.largest = max(sum.largest, block.Bytes)
			}
		}
	}
	return sum, nil
}
