// Package moves implements the node's side of moving, splitting and merging ranges, which the controller initiates. It copies a range
// from a group that the node leads to another group, while both groups keep serving:
//
//	OPEN ─► RECEIVE ─► all rows ─► what has changed, again and again ─► digests agree?
//	  ▲                                                                      │
//	  └──── whatever fails ◄── SEAL ◄── COMPLETE ◄── the last changes ◄── FENCE
//
// statemachine/internal/moves/DESIGN.md has the protocol.
package moves

import (
	"context"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/pace"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// Scans reports whether backups or checksum computations are reading the node's state. They are throttled in the same way as moves.
type Scans interface {
	Busy() bool
}

// Options holds the dependencies of Moves.
type Options struct {
	Groups   groups.Groups
	Peers    peers.Peers
	Cluster  *cluster.Cluster
	Disk     groups.Disk
	Scans    Scans
	Census   *load.Census
	Brake    *load.Brake
	Throttle *load.Throttle
	Pace     *pace.Pace
}

// Moves serves the calls of the node API that move, split and merge ranges.
type Moves struct {
	options Options
	metrics *metrics
	// led maps a group id to its *copies, for each group that the node leads.
	led sync.Map
}

// New returns the move service of a node.
func New(options Options) *Moves { return &Moves{options: options, metrics: newMetrics()} }

// Lead lets a group's ranges be copied, until the context ends.
func (m *Moves) Lead(ctx context.Context, g *raft.Replica) {
	c := &copies{moves: m, group: g, known: map[uint64]*copied{}}
	m.led.Store(g.GroupID, c)
	defer m.led.CompareAndDelete(g.GroupID, c)
	c.run(ctx)
}

// Rest returns how long moves must pause to protect the node's clients, as a multiple of the time that a move has just worked. It is
// called once per heartbeat.
func (m *Moves) Rest() float64 {
	known := m.options.Cluster.Map()
	moving := known != nil && slices.ContainsFunc(known.Proto().GetRanges(), func(r *clusterv1.Range) bool { return r.GetOperationId() != 0 })
	rest := m.options.Throttle.Look(m.options.Brake, moving || m.options.Scans.Busy(), m.options.Pace.Pressure())
	m.metrics.rest.Set(rest)
	return rest
}

// Collectors returns the metrics of moves.
func (m *Moves) Collectors() []prometheus.Collector { return m.metrics.Collectors() }
