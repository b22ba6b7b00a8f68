package retention

import (
	"time"

	"github.com/skerrydb/skerry/planner"
)

// recentWindow covers the time that a new profile normally takes to reach a lasting block.
const recentWindow = 24 * time.Hour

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

// explains reports whether new profiles alone have put a tenant above its limit, given the size of its other data.
func (b Baseline) explains(limit, old uint64) bool {
	return b.Holds(limit) && old <= b.Room+(limit-b.Limit)
}
