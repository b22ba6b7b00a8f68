package controller

import (
	"context"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// pace holds the limits for a class of steps: the timeout of each step, and how many may run at once in total and on one node.
type pace struct {
	timeout         time.Duration
	atOnce, perNode int
}

var (
	brief = &pace{stepTimeout, 64, 16}
	// lasting holds the limits for the long, disk-heavy steps that copy or remove a range. The timeout also covers the two calls that follow a completed copy:
	// one records the outcome in the directory, and one tells the new owner to serve the range.
	lasting = &pace{copyTimeout + 2*stepTimeout, 16, 2}
)

// work identifies a group or an operation. At most one step is in flight for each work value.
type work struct {
	group, operation uint64
	// beside marks a step that may run while another step of the same operation is in flight.
	beside bool
}

// underway describes a step in flight, and the node that executes it.
type underway struct {
	nodeID string
	pace   *pace
}

// launch runs a step in the background, so that a hung node delays only its own groups. If the step is already in flight, or would
// exceed the limits of its class (see pace), it is left to the next plan.
//
// A step on the directory group starts only when no short step (class brief) is in flight, because transferring the directory's
// leadership would end this controller. It does not wait for long steps (class lasting), because the next controller continues those.
func (c *Controller) launch(ctx context.Context, p *pace, w work, nodeID string, take func(context.Context) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all, here := 0, 0
	for _, other := range c.running {
		if other.pace != p {
			continue
		}
		all++
		if other.nodeID == nodeID {
			here++
		}
	}
	_, runs := c.running[w]
	if runs || here >= p.perNode || all >= p.atOnce || w.group == clusterv1.DirectoryGroup && all > 0 {
		return
	}
	c.running[w] = underway{nodeID, p}
	c.steps.Go(func() {
		attempt, cancel := context.WithTimeout(ctx, c.stretch(p.timeout))
		done := take(attempt)
		cancel()
		c.mu.Lock()
		delete(c.running, w)
		c.mu.Unlock()
		if done {
			loops.Wake(c.wake)
		}
	})
}
