// Package duties does what a node owes the groups that it leads: it answers compaction-workers, removes what
// expired, and delivers what compaction made for other groups.
package duties

import (
	"context"
	"fmt"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/planner/schedule"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/shardgroup/overrides"
	"github.com/skerrydb/skerry/storage/objects"
)

// Options are what the node does its duties by, and with.
type Options struct {
	Cluster *cluster.Cluster
	Clock   *clock.Clock
	Metrics *Metrics
	// What compaction and retention follow; see the options of a node.
	Compaction        schedule.Config
	Retention         retention.Config
	RetentionInterval time.Duration
	Periods           func() (retention.Periods, error)
	// Nil without a file.
	Overrides *overrides.File

	// RecoverLetters recovers a group's dead letters until the context ends.
	RecoverLetters func(ctx context.Context, groupID uint64)
	// AcceptTransfers hands transfers to a group through its replica on this node. It must not look into
	// their blocks, which are encoded.
	AcceptTransfers func(context.Context, *nodev1.AcceptTransfersRequest) (*nodev1.AcceptTransfersResponse, error)
	// RemoveBlocks takes blocks out of a group's index.
	RemoveBlocks func(context.Context, *nodev1.RemoveBlocksRequest) (*raftlogv1.RemovalOutcome, error)
	// ImportTombstones hands tombstones to a group through its replica on this node.
	ImportTombstones func(context.Context, *nodev1.ImportTombstonesRequest) (*nodev1.ImportTombstonesResponse, error)
	// Between looks for tombstones that belong to other groups, or that wait for a check in the bucket.
	StrayInterval time.Duration
	// Moving takes steps of moves in groups with a replica on this node.
	Moving Moving
	// MayDelete reports whether the bucket's owner record lets this cluster have objects deleted.
	MayDelete func() bool
	// Bucket returns Pyroscope's bucket, or nil if the node has none.
	Bucket func() objects.Bucket
	// Held tells whether a backup wants transfers to wait.
	Held func() bool
	// Reached is told how far a transfer is, by tests.
	Reached func(step string)
}

// Duties are what the node does for the groups of data that it leads: it answers compaction-workers,
// removes what expired, and delivers what compaction made for other groups.
type Duties struct {
	options   Options
	log       *zap.Logger
	questions questions
	// By group id, a *nodev1.UndeletedObjects for each led group that has a failed check.
	undeleted sync.Map
	// Of all relays.
	turns turns

	mu     sync.RWMutex
	groups map[uint64]*groupDuties
}

// groupDuties are those for one group.
type groupDuties struct {
	group  *raft.Replica
	polls  *polls
	relay  *relay
	copies *copies
}

// New returns the duties of a node without groups.
func New(options Options, log *zap.Logger) *Duties {
	return &Duties{
		options: options, log: log, questions: questions{shards: options.Metrics.compaction.asked}, groups: map[uint64]*groupDuties{},
		turns: newTurns(max(1, runtime.GOMAXPROCS(0)/2), turnMax),
	}
}

// State tells, when it is scraped, what waits in the groups that the node leads.
func (d *Duties) State() prometheus.Collector { return groupState{d} }

// Of returns the duties for a group with a running replica.
func (d *Duties) Of(groupID uint64) (*groupDuties, error) {
	d.mu.RLock()
	defer d.mu.RUnlock()
	if found := d.groups[groupID]; found != nil {
		return found, nil
	}
	return nil, fmt.Errorf("group %d: %w", groupID, fault.ErrNotHere)
}

// End forgets a group whose replica was stopped.
func (d *Duties) End(groupID uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.groups, groupID)
}

// Begin returns what a replica that starts does while it leads its group.
func (d *Duties) Begin(g *raft.Replica) func(ctx context.Context, epoch uint64) {
	of := &groupDuties{group: g, relay: d.newRelay(g), copies: d.newCopies(g)}
	of.polls = d.newPolls(g, of.relay.completed)
	sweeper := d.newSweeper(g)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.groups[g.GroupID] = of
	return func(ctx context.Context, epoch uint64) {
		var others sync.WaitGroup
		others.Go(func() { of.relay.run(ctx) })
		others.Go(func() { of.copies.run(ctx) })
		others.Go(func() { d.options.RecoverLetters(ctx, g.GroupID) })
		others.Go(func() { d.sendStrays(ctx, g) })
		others.Go(func() { d.confirmDeletions(ctx, g) })
		sweeper.run(ctx, epoch)
		others.Wait()
	}
}

// Poll decides what workers ask of a group.
func (d *Duties) Poll(ctx context.Context, request *nodev1.PollCompactionRequest) (*nodev1.PollCompactionResponse, error) {
	of, err := d.Of(request.GetGroupId())
	if err != nil {
		return nil, err
	}
	return of.polls.poll(ctx, request)
}

// WaitingPolls returns how many polls of a group wait for their turn.
func (d *Duties) WaitingPolls(groupID uint64) int {
	of, err := d.Of(groupID)
	if err != nil {
		return 0
	}
	return int(of.polls.waiting.Load())
}

// OnDecision has a function called between each decision of a group about a poll and what follows from it, by
// tests. There must be no polls in progress.
func (d *Duties) OnDecision(groupID uint64, fn func()) { d.groups[groupID].polls.decided = fn }

// Delivers tells whether the node delivers the group's transfers: it leads the group.
func (g *groupDuties) Delivers() bool { return g.relay.works() }

// Trouble words why transfers of a group wait, as far as its replica here knows.
func (g *groupDuties) Trouble(stream uint32, tenant string) string {
	return g.relay.trouble(stream, tenant)
}

// led returns the groups of data that the node leads, in order.
func (d *Duties) led() []*raft.Replica {
	d.mu.RLock()
	defer d.mu.RUnlock()
	var led []*raft.Replica
	for _, id := range slices.Sorted(maps.Keys(d.groups)) {
		if g := d.groups[id].group; g.Epoch() > 0 {
			led = append(led, g)
		}
	}
	return led
}
