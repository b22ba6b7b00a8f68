// Package relay carries out transfers: it sends compacted blocks from the outboxes of streams to the groups of their tenants,
// and accepts them there. Package delivery decides what is sent when.
package relay

import (
	"context"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/pace"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/internal/reads"
)

// Backups reports on the backups that read the node's state.
type Backups interface {
	// Held reports whether a backup has paused the delivery of transfers.
	Held() bool
}

// Options holds the dependencies of Relays.
type Options struct {
	Groups  groups.Groups
	Peers   peers.Peers
	Reads   *reads.Reads
	Cluster *cluster.Cluster
	Clock   *clock.Clock
	Disk    groups.Disk
	Backups Backups
	Meter   *load.Meter
	Pace    *pace.Pace
}

// Relays runs a relay for each group that the node leads, and serves the calls of the node API about transfers.
type Relays struct {
	options Options
	metrics *metrics
	log     *zap.Logger
	// led maps a group id to its *relay, for each group that the node leads.
	led sync.Map
}

// New returns the relays of a node.
func New(options Options, log *zap.Logger) *Relays {
	return &Relays{options: options, metrics: newMetrics(), log: log}
}

// Lead delivers the transfers in a group's outboxes until the context ends.
func (r *Relays) Lead(ctx context.Context, g *raft.Replica) {
	one := &relay{node: r, group: g, metrics: r.metrics, log: r.log.With(zap.Uint64("group", g.GroupID)), kick: make(chan struct{}, 1)}
	r.led.Store(g.GroupID, one)
	defer r.led.CompareAndDelete(g.GroupID, one)
	one.run(ctx)
}

// Wake notifies a group's relay that its outboxes may have new transfers.
func (r *Relays) Wake(groupID uint64) {
	if one := r.of(groupID); one != nil {
		loops.Wake(one.kick)
	}
}

// of returns the relay of a group, or nil if the node does not lead the group.
func (r *Relays) of(groupID uint64) *relay {
	found, _ := r.led.Load(groupID)
	one, _ := found.(*relay)
	return one
}

// Collectors returns the metrics of transfers.
func (r *Relays) Collectors() []prometheus.Collector {
	return append(r.metrics.Collectors(), outboxes{r.options.Groups})
}
