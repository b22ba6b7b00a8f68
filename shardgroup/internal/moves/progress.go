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

func (c *Copier) phase(name string) { c.progress.Phase = name }

// leastShare is the fraction of a range that must be copied before its total size is extrapolated. The first point may be very close
// to the start of the range, which would give an absurdly large estimate.
const leastShare = 1.0 / 20

// estimate updates the copy's rate and estimated total size. It relies on nearly all rows being index shards, which are copied in the
// order of their evenly spread points.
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

// totalBytes extrapolates from the bytes of a share of the range. It returns 0 if the total is not known yet.
func totalBytes(copied uint64, share float64) uint64 {
	switch {
	case share >= 1:
		return copied
	case share < leastShare:
		return 0
	}
	return uint64(float64(copied) / share)
}
