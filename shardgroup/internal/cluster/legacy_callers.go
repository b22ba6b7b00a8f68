package cluster

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Only the first release sends calls without the ids of their target (nodev1.Names). Nodes report where such calls come from, so that
// data format 2, which refuses these calls, is not activated too early.

const (
	// NamelessPatience is how long a node remembers a caller that did not send its target's ids. Routers of the first release send
	// Hello every five seconds to the node whose map they watch, even when they are idle.
	NamelessPatience = 30 * time.Second
	namelessMax      = 64
)

// namelessCallers remembers the hosts that recently sent calls without the target's ids. The zero value is ready to use, and is safe
// for concurrent use.
type namelessCallers struct {
	mu   sync.Mutex
	last map[string]time.Time
}

func (c *namelessCallers) note(host string, now time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.last == nil {
		c.last = map[string]time.Time{}
	}
	if _, known := c.last[host]; known || len(c.last) < namelessMax {
		c.last[host] = now
	}
}

// Lately returns the sorted list of hosts that sent calls without the target's ids within the last NamelessPatience. It forgets all
// other hosts.
func (c *namelessCallers) Lately(now time.Time) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.last, func(_ string, at time.Time) bool { return now.Sub(at) > NamelessPatience })
	return slices.Sorted(maps.Keys(c.last))
}
