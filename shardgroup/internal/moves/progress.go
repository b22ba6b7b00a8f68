package moves

import (
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// Progress returns how far the copy is.
func (c *Copier) Progress() *clusterv1.MoveProgress {
	progress := proto.CloneOf(c.progress)
	progress.Rest = c.pace.Rest
	return progress
}

func (c *Copier) phase(name string) { c.progress.Phase = name }

// leastShare is the part of a range from which on a copy extrapolates its size. The first point may be arbitrarily
// near the start of the range, and the size of its rows divided by that share would be astronomical.
const leastShare = 1.0 / 20

// estimate says how much there is. Nearly all rows are of index shards, which are copied in the
// order of their points, and points are spread evenly.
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
