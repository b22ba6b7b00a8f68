package cluster

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// Only the first release sends calls without names. Nodes report where such calls come from, so that
// data format 2, which refuses them, is not activated too early.

const (
	// Routers of the first release greet the node whose map they watch every five seconds, also
	// when nobody uses them.
	NamelessPatience = 30 * time.Second
	namelessMax      = 64
)

// namelessCallers remembers where calls without names came from lately. The zero value
// is ready; safe for concurrent use.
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

// Lately returns the hosts, sorted, and forgets those that have fallen silent.
func (c *namelessCallers) Lately(now time.Time) []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.last, func(_ string, at time.Time) bool { return now.Sub(at) > NamelessPatience })
	return slices.Sorted(maps.Keys(c.last))
}
