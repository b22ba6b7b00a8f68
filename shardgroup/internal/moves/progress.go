package moves

import (
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// Progress returns the progress of the copy.
func (c *Copier) Progress() *clusterv1.MoveProgress {
	progress := proto.CloneOf(c.progress)
	progress.Rest = c.pace.Rest
	return progress
}

// leastShare is the fraction of a range that must be copied before its total size is extrapolated. The first data may lie very close
// to the start of the range, and extrapolating from there would give an absurdly large estimate.
const leastShare = 1.0 / 20

// estimate updates the copy's rate and estimated total size. It extrapolates from the copy's position in the range. That works because
// nearly all rows belong to index shards, which are spread evenly over the range and are copied in order.
func (c *Copier) estimate() {
	p := c.progress
	if elapsed := c.options.Now().Sub(c.began).Seconds(); elapsed > 0 {
		p.BytesPerSecond = uint64(float64(p.GetBytes()) / elapsed)
	}
	share := statemachine.ShareCopied(c.step.GetBefore(), c.after)
	if c.whole {
		share = 1
	}
	p.TotalBytes = totalBytes(p.GetBytes(), share)
}

// totalBytes extrapolates a range's size from the bytes copied and the fraction that they cover. It returns 0 if that is not possible yet.
func totalBytes(copied uint64, share float64) uint64 {
	switch {
	case share >= 1:
		return copied
	case share < leastShare:
		return 0
	}
	return uint64(float64(copied) / share)
}
