package copying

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

// estimate says how much there is. Nearly all rows are of index shards, which are copied in the
// order of their points, and points are spread evenly.
func (c *Copier) estimate() {
	p := c.progress
	if elapsed := c.options.Now().Sub(c.began).Seconds(); elapsed > 0 {
		p.BytesPerSecond = uint64(float64(p.GetBytes()) / elapsed)
	}
	share := statemachine.ShareCopied(c.step.GetBefore(), c.after)
	if c.whole || share >= 1 {
		p.TotalBytes = p.GetBytes()
	} else if share > 0 {
		p.TotalBytes = uint64(float64(p.GetBytes()) / share)
	}
}
