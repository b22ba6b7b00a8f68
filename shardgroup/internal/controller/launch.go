package controller

import (
	"context"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// pace bounds steps: how long one may take, and how many may be under way, for all groups and
// for those that one node leads.
type pace struct {
	timeout         time.Duration
	atOnce, perNode int
}

var (
	brief = &pace{stepTimeout, 64, 16}
	// Steps that copy a range, or remove one: they keep disks busy. A copy is followed by a
	// change of the directory and a brief step.
	lasting = &pace{copyTimeout + 2*stepTimeout, 16, 2}
)

// work is what at most one step is under way for: a group, or an operation.
type work struct {
	group, operation uint64
	// It need not wait for the operation's other step.
	beside bool
}

// underway is a step under way, by the node that takes it.
type underway struct {
	nodeID string
	pace   *pace
}

// launch takes a step on a node beside all others, within bounds of time and number,
// so that a node that hangs holds up its own groups only. A step that is under way
// already, or finds no room, is left to the next plan. The leader of the directory hands over
// when no brief step is under way: the controller goes with it. Lasting ones go on with the next.
func (c *Controller) launch(ctx context.Context, p *pace, w work, nodeID string, take func(context.Context) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	all, here := 0, 0
	for _, other := range c.running {
		if other.pace != p {
			continue
		}
		if all++; other.nodeID == nodeID {
			here++
		}
	}
	_, runs := c.running[w]
	if runs || here >= p.perNode || all >= p.atOnce || w.group == clusterv1.DirectoryGroup && all > 0 {
		return
	}
	c.running[w] = underway{nodeID, p}
	c.steps.Go(func() {
		attempt, cancel := context.WithTimeout(ctx, p.timeout)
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
