package simcluster

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/router"
)

// This file tracks which groups own the streams, and which profiles have left them. Both bound what a partial response may lack.

const (
	// layoutInterval is the time between two looks at a router's map. A group counts as lost only after much longer.
	layoutInterval = 2 * time.Second
	// layoutsKept is longer than any query takes.
	layoutsKept = time.Minute
)

// watchLayout keeps telling the model which map a router uses, until the returned function is called. A router that is cut
// off keeps an old map, so the directory's would not do.
func (s *simulation) watchLayout(r *router.Router) (stop func()) {
	ctx, stop := context.WithCancel(s.life)
	s.processes.Go(func() {
		for sleep(ctx, layoutInterval) {
			if layout := r.Maps().Map(); layout != nil {
				s.model.noteLayout(layout)
			}
		}
	})
	return stop
}

func (m *model) noteLayout(layout *clusterv1.Map) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.layouts[layout]; !known {
		maps.DeleteFunc(m.layouts, func(_ *clusterv1.Map, seen time.Time) bool { return time.Since(seen) > layoutsKept })
	}
	m.layouts[layout] = time.Now()
}

// streamIn reports whether one of the groups has owned a shard's stream since a time, in any router's map.
func (m *model) streamIn(groups []string, shard uint32, since time.Time) bool {
	for layout, seen := range m.layouts {
		owner := layout.Lookup(clusterv1.BlockPoint("", shard)).GetGroupId()
		if since.Sub(seen) <= layoutInterval && slices.Contains(groups, strconv.FormatUint(owner, 10)) {
			return true
		}
	}
	return false
}

// noteArrival records that a query, which started at the given time, has found a profile in a block. A block of level 1
// may still wait in its stream's outbox, but only the tenant's group makes those of higher levels.
func (m *model) noteArrival(d *datum, in *object, call time.Time) {
	push := d.push()
	known := !push.arrived.IsZero() && !m.refilled(push.arrived)
	if in.level > 1 && !known && !m.refilled(call) {
		push.arrived = time.Now()
	}
}

// arrivedBefore reports whether a profile has been in its tenant's group since before a time. A restore or rebuild may
// put it back into its stream.
func (m *model) arrivedBefore(d *datum, t time.Time) bool {
	arrived := d.push().arrived
	return !arrived.IsZero() && arrived.Before(t) && !m.refilled(arrived)
}
