// Package raft runs replicas of Raft groups: it proposes, reads, follows leaders, changes members, makes
// snapshot records, and keeps log and store together. It has most of the workarounds that docs/dragonboat.md lists.
package raft

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	dbsm "github.com/lni/dragonboat/v4/statemachine"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

const (
	// An entry that is not applied after this time has an unknown outcome.
	ProposalTimeout = 5 * time.Second
	// Round trips (Options.RTT) in a tick: dragonboat's clock, at which it visits
	// each group. A leader sends a heartbeat at each tick, and idle groups do nothing
	// else. Neither commits nor reads wait for ticks.
	tickRTT = 4
	// Elections start after that many round trips without a leader, or up to twice as
	// many.
	ElectionRTT = 3 * tickRTT
	// Bytes of entries not yet applied that a replica keeps in memory. Must
	// exceed the largest entry: one block of metastorev1.MaxBlockBytes.
	maxInMemoryLog = 128 << 20
	// Entries kept behind a snapshot of all data that a replica was sent.
	compactionOverhead = 4096
)

// Replica is the node's replica of a Raft group.
type Replica struct {
	GroupID uint64
	ID      uint64
	host    *dragonboat.NodeHost
	indexer indexer // host, but in tests
	session *client.Session
	Clock   *clock.Group
	batcher *batcher
	reads   *barrier
	leader  *leadership
	metrics *groupMetrics
	tracing tracing
	// Ends with the replica.
	life   context.Context
	cancel context.CancelFunc
	// Of what is done once after each start, see catchUp.
	starting sync.WaitGroup
	// The replica has held, since its start, all that was acknowledged before, and the group has its
	// identity.
	caughtUp atomic.Bool
	// Why it does not yet; nil once it does.
	unsettled atomic.Pointer[error]
	members   membershipCache
	status    Cached[statemachine.Status]
	// Raised after each change of the replica's state.
	changes atomic.Uint64
	records lastRecords
	// The log as Raft knows it; nil before the replica runs. Dragonboat gives it out under a lock that it
	// holds while it starts any replica.
	log atomic.Pointer[dragonboat.ReadonlyLogReader]
	// What it applies; nil before it runs.
	machine atomic.Pointer[statemachine.Machine]
	// The last entry of the last update that has ended; 0 before the first.
	updated atomic.Uint64
	// Heartbeats in a row that counted on entries that are not in the log, see intake.
	doubts atomic.Int32
	// Who answers this replica while it leads, and the silence after which a voter no longer counts as answering.
	followers       followers
	followerTimeout time.Duration
	// Bounds a read index round.
	roundTimeout time.Duration
	// What an entry may take once there is another leader than it was sent to.
	lostAfter time.Duration
	// stopped returns why the replica has stopped for good, or nil. damaged is given reads that met damage. See failure.go.
	stopped func() error
	damaged func(error)
}

// start starts (or restarts) the node's replica. The replica is there when
// it returns; it may take a while to catch up, see catchUp.
func (h *Host) start(record *clusterv1.Group) error {
	own := record.ReplicaOn(h.nodeID)
	if own == nil {
		return fmt.Errorf("group %d has no replica on node %s", record.GetGroupId(), h.nodeID)
	}
	db, err := h.prepare(record.GetGroupId(), own.GetReplicaId())
	if err != nil {
		return err
	}
	g := h.newReplica(record.GetGroupId(), own.GetReplicaId())
	if !h.add(g) {
		return fmt.Errorf("%w: the node is shutting down", fault.ErrNotReady)
	}
	if err := h.startReplica(g, record, db); err != nil {
		h.halt(g)
		return fmt.Errorf("start group %d: %w", g.GroupID, err)
	}
	g.starting.Go(func() { h.campaign(g.life, g, record) })
	g.starting.Go(func() { h.catchUp(g.life, g, record) })
	return nil
}

func (h *Host) newReplica(id, replicaID uint64) *Replica {
	g := &Replica{
		GroupID: id, ID: replicaID, host: h.raft, indexer: h.raft, session: h.raft.GetNoOPSession(id),
		metrics: h.metrics.group(id), roundTimeout: readIndexTimeout(h.options.RTT), followerTimeout: followerTimeout(h.options.RTT),
		tracing:   newTracing(h.options.Tracing, id),
		lostAfter: max(100*time.Millisecond, 2*h.options.RTT),
		Clock:     h.options.Clock.Group(),
	}
	if id == clusterv1.DirectoryGroup {
		g.Clock = h.options.Clock.Directory()
	}
	g.followers.unobserved = h.mailbox == nil
	g.stopped = func() error { return h.Stopped(id, replicaID) }
	g.damaged = func(err error) { h.noteDamage(g, err) }
	g.life, g.cancel = context.WithCancel(context.Background())
	g.reads = &barrier{ask: g.readIndex}
	g.batcher = newBatcher(g.sendEntry, g.Clock.Now, g.metrics, g.tracing)
	g.leader = &leadership{replicaID: replicaID, claimTerm: g.claim(h.nodeID), metrics: g.metrics, log: h.log.With(zap.Uint64("group", id))}
	g.leader.duties, g.leader.led = h.options.Listener.Starts(g), g.Clock.Led
	return g
}

// errGivenUp means that a replica stopped while it was started: see Host.recovered.
var errGivenUp = fmt.Errorf("%w: the replica stopped, since it cannot take in its group's data", fault.ErrNotReady)

// startReplica hands the replica to dragonboat. Founders begin with the members
// that the group was made with, all others join and learn them from the log. A
// replica that was started before knows them from its own log.
//
// One that joined did so as a learner. Dragonboat wants to be told what a replica
// was when its log begins, and panics over the log of a learner that is started
// as a voter: so it is started as a learner, and again as a voter if the
// beginning of the log says so.
func (h *Host) startReplica(g *Replica, record *clusterv1.Group, db *kv.DB) error {
	members := map[uint64]dragonboat.Target{}
	for _, founder := range record.FoundersOrReplicas() {
		members[founder.GetReplicaId()] = founder.GetNodeId()
	}
	_, founder := members[g.ID]
	restart := h.raft.HasNodeInfo(g.GroupID, g.ID)
	if restart || !founder {
		members = nil
	}
	if restart {
		// Dragonboat gives it to nobody any more, nor would it remove it.
		if err := h.raftLog.trim(g.GroupID, g.ID); err != nil {
			return err
		}
	}
	config := h.raftConfig(g)
	config.IsNonVoting = !founder
	start := func() error {
		g.log.Store(nil) // the one that was stopped does not grow any more
		err := catch(func() error {
			return h.raft.StartOnDiskReplica(members, !founder && !restart, h.machineFactory(g, db), config)
		})
		var panicked *panicError // over one of the small files beside a snapshot, for example
		if errors.As(err, &panicked) && !isPassing(err) {
			h.fail(&failure{groupID: g.GroupID, replicaID: g.ID, cause: fmt.Errorf("its Raft files cannot be loaded: %w", err)})
		}
		if err != nil {
			return err
		}
		reader, err := h.raft.GetLogReader(g.GroupID)
		if err != nil {
			return errGivenUp
		}
		g.log.Store(&reader)
		return nil
	}
	if err := start(); err != nil || founder || !restart {
		return err
	}
	if _, membership := (*g.log.Load()).NodeState(); membership.Addresses[g.ID] == "" {
		return nil
	}
	if err := h.awaitLoaded(h.life, g); err != nil {
		return err
	}
	if err := h.raft.StopReplica(g.GroupID, g.ID); errors.Is(err, dragonboat.ErrShardNotFound) {
		return errGivenUp
	} else if err != nil {
		return err
	}
	config.IsNonVoting = false
	return untilUnloaded(h.life, start)
}

// loadTimeout bounds what dragonboat's workers take to take a replica in, and to let
// go of it.
const loadTimeout = 10 * time.Second

// awaitLoaded waits until a replica has begun to work. Dragonboat panics over one
// that is stopped and started again while its workers are taking it in: only
// after that it knows that they have not let go of it yet.
func (h *Host) awaitLoaded(ctx context.Context, g *Replica) error {
	for deadline := time.Now().Add(loadTimeout); ; loops.Pause(ctx, time.Millisecond) {
		if _, err := h.raft.StaleRead(g.GroupID, statemachine.ReadStatus{}); !errors.Is(err, dragonboat.ErrShardNotInitialized) {
			return nil
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return fmt.Errorf("%w: Raft has not loaded the replica within %s", fault.ErrNotReady, loadTimeout)
		}
	}
}

// untilUnloaded starts a replica that was stopped a moment ago: dragonboat needs
// a while to let go of it.
func untilUnloaded(ctx context.Context, start func() error) error {
	for deadline := time.Now().Add(loadTimeout); ; loops.Pause(ctx, 5*time.Millisecond) {
		err := start()
		if !errors.Is(err, dragonboat.ErrShardAlreadyExist) {
			return err
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return fmt.Errorf("%w: Raft has not let go of the replica within %s: %w", fault.ErrNotReady, loadTimeout, err)
		}
	}
}

func (h *Host) machineFactory(g *Replica, db *kv.DB) dbsm.CreateOnDiskStateMachineFunc {
	return func(shardID, _ uint64) dbsm.IOnDiskStateMachine {
		state := statemachine.NewData(db, h.cache)
		if shardID == clusterv1.DirectoryGroup {
			state = statemachine.NewDirectory(db, h.cache)
		}
		state.BeforeFormat(h.beforeFormat)
		g.machine.Store(state)
		return &machine{Machine: state, host: h, replica: g}
	}
}

func (h *Host) raftConfig(g *Replica) config.Config {
	return config.Config{
		ShardID: g.GroupID, ReplicaID: g.ID,
		// A leader that cannot reach a majority steps down; a candidate asks
		// before it disturbs a working group.
		CheckQuorum: true, PreVote: true,
		ElectionRTT: ElectionRTT / tickRTT, HeartbeatRTT: 1,
		// The node makes snapshot records itself, see records.
		SnapshotEntries: 0, CompactionOverhead: compactionOverhead,
		OrderedConfigChange: true,
		MaxInMemLogSize:     maxInMemoryLog,
	}
}

// Propose replicates a command and returns its result once it is applied.
//
// Errors: ErrOverloaded, ErrNotReady and ErrBadRequest (no effect), ErrAmbiguous
// (unknown), the context's error (unknown).
func (g *Replica) Propose(ctx context.Context, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	return g.ProposeAnd(ctx, command, nil)
}

// ProposeAnd is Propose; what is known to be applied is told, whether the caller
// still waits or not.
func (g *Replica) ProposeAnd(ctx context.Context, command *raftlogv1.Command, applied func(*raftlogv1.Result)) (*raftlogv1.Result, error) {
	ctx, span := g.tracing.start(ctx, "raft propose")
	result, err := g.batcher.propose(ctx, command, applied)
	g.tracing.end(span, err)
	return result, err
}

// sendEntry proposes one entry and waits for its results.
func (g *Replica) sendEntry(entry *raftlogv1.Entry) (*raftlogv1.Results, error) {
	start := time.Now()
	another := g.leader.another()
	request, err := g.submit(entry)
	if err != nil {
		return nil, err
	}
	defer request.Release()
	// Dragonboat's own time stands still while a disk does.
	over := time.NewTimer(ProposalTimeout)
	defer over.Stop()
	var outcome dragonboat.RequestResult
	select {
	case outcome = <-request.ResultC():
	case <-over.C:
		return nil, fmt.Errorf("group %d: %w", g.GroupID, fault.ErrAmbiguous)
	case <-another:
		// The entry was lost on its way to the old leader, or the new one has it
		// and applies it soon. Nothing tells; the queue must not wait for ever.
		over.Reset(g.lostAfter)
		select {
		case outcome = <-request.ResultC():
		case <-over.C:
			return nil, fmt.Errorf("group %d has a new leader: %w", g.GroupID, fault.ErrAmbiguous)
		}
	}
	switch {
	case len(outcome.GetResult().Data) == 0 && !outcome.Dropped() && g.stopped() != nil:
		// Other replicas may have applied the entry.
		return nil, fmt.Errorf("%w: %s", fault.ErrAmbiguous, g.stopped())
	case outcome.Completed():
		g.metrics.applied(time.Since(start))
		results := &raftlogv1.Results{}
		if err := results.UnmarshalVT(outcome.GetResult().Data); err != nil {
			return nil, fmt.Errorf("group %d: results: %w", g.GroupID, err)
		}
		return results, nil
	case outcome.Dropped():
		return nil, fmt.Errorf("group %d has no leader: %w", g.GroupID, fault.ErrNotReady)
	default:
		// Timed out, or the replica was stopped: the entry may be in the log.
		return nil, fmt.Errorf("group %d: %w", g.GroupID, fault.ErrAmbiguous)
	}
}

// submit gives an entry to dragonboat, which copies it.
func (g *Replica) submit(entry *raftlogv1.Entry) (*dragonboat.RequestState, error) {
	buffer := entryBuffers.Get().(*[]byte)
	defer entryBuffers.Put(buffer)
	size := entry.SizeVT()
	*buffer = slices.Grow((*buffer)[:0], size)[:size]
	if _, err := entry.MarshalToSizedBufferVT(*buffer); err != nil {
		return nil, err
	}
	request, err := g.host.Propose(g.session, *buffer, ProposalTimeout)
	if err != nil {
		return nil, fmt.Errorf("group %d: %w", g.GroupID, fromRaft(err))
	}
	return request, nil
}

var entryBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Read answers a query of package statemachine from a state that holds
// everything that was acknowledged before the call, on whatever replica.
func (g *Replica) Read(ctx context.Context, query statemachine.Query) (any, error) {
	ready, err := g.Await(ctx)
	if err != nil {
		return nil, err
	}
	return g.Lookup(ctx, ready, query)
}

// Await returns when the local replica holds everything that was acknowledged
// before the call. Reads at the same time share the work.
func (g *Replica) Await(ctx context.Context) (*dragonboat.RequestState, error) {
	start := time.Now()
	ctx, span := g.tracing.start(ctx, "raft read index")
	ready, err := g.reads.wait(ctx)
	g.tracing.end(span, err)
	g.metrics.waited(time.Since(start))
	return ready, err
}

// Lookup reads the local replica in the caller's goroutine.
func (g *Replica) Lookup(ctx context.Context, ready *dragonboat.RequestState, query statemachine.Query) (_ any, fault error) {
	defer func() { fault = g.CheckRead(fault) }()
	defer unreadable(&fault)
	start := time.Now()
	_, span := g.tracing.start(ctx, "state machine read")
	answer, err := g.host.ReadLocalNode(ready, query)
	g.tracing.end(span, err)
	g.metrics.lookup(time.Since(start))
	if err != nil && ctx.Err() != nil && !errors.Is(err, statemachine.ErrTooLarge) {
		return nil, ctx.Err()
	}
	return answer, fromRaft(err)
}

// ReadStale answers a query from whatever the replica has applied.
func (g *Replica) ReadStale(query statemachine.Query) (_ any, fault error) {
	defer func() { fault = g.CheckRead(fault) }()
	defer unreadable(&fault)
	answer, err := g.host.StaleRead(g.GroupID, query)
	return answer, fromRaft(err)
}

// unreadable makes an error of the store's panic over a disk that cannot be read: other
// replicas can answer. It must be deferred itself.
func unreadable(outcome *error) {
	switch r := recover().(type) {
	case nil:
	case error:
		if !errors.Is(r, kv.ErrRead) {
			panic(r)
		}
		*outcome = fmt.Errorf("%w: the replica's state cannot be read: %w", fault.ErrNotReady, r)
	default:
		panic(r)
	}
}

// Rounds tells whether a read index round is in progress, and how many reads wait for the next one.
func (g *Replica) Rounds() (runs bool, waiting int) { return g.reads.state() }

// HoldRounds makes each read index round wait until release, until stop. For tests; there must be no reads in
// progress.
func (g *Replica) HoldRounds() (release func(), stop func()) {
	ask, gate := g.reads.ask, make(chan struct{})
	g.reads.ask = func(reads int) (*dragonboat.RequestState, error) {
		<-gate
		return ask(reads)
	}
	return func() { gate <- struct{}{} }, sync.OnceFunc(func() { close(gate) })
}

// Watch notes what changes in a range that an operation moves, as it is applied here.
func (g *Replica) Watch(of *clusterv1.Range, operation uint64) (*statemachine.Watch, error) {
	machine := g.machine.Load()
	if machine == nil {
		return nil, fmt.Errorf("group %d: %w", g.GroupID, fault.ErrNotReady)
	}
	return machine.Watch(of, operation), nil
}

// AwaitMark is that of the replica's state machine.
func (g *Replica) AwaitMark(mark []byte, reached func(index uint64, state *kv.Tx)) error {
	machine := g.machine.Load()
	if machine == nil {
		return fmt.Errorf("group %d: %w", g.GroupID, fault.ErrNotReady)
	}
	machine.AwaitMark(mark, reached)
	return nil
}

// Queried counts what a query of the group cost.
func (g *Replica) Queried(cost *nodev1.QueryCost) { g.metrics.queried(cost) }

// Epoch returns the epoch that this replica claimed as the group's leader, 0 if it does not
// lead or has not claimed it yet.
func (g *Replica) Epoch() uint64 { return g.leader.epoch.Load() }

// Leads tells whether this replica leads its group, as far as it knows.
func (g *Replica) Leads() bool {
	leader, _, known, err := g.host.GetLeaderID(g.GroupID)
	return err == nil && known && leader == g.ID
}

// HasLeader tells whether some replica leads the group, as far as this one knows.
func (g *Replica) HasLeader() bool {
	_, _, known, err := g.host.GetLeaderID(g.GroupID)
	return err == nil && known
}

// LogTime is log time as the next entry would make it.
func (g *Replica) LogTime(v statemachine.View) planner.Time {
	return planner.Time(max(v.LogTime, g.Clock.Now().UnixNano()))
}

// Inspect reads what the replica has applied.
func (g *Replica) Inspect(fn func(statemachine.View) error) error {
	_, err := g.ReadStale(statemachine.Inspect{Fn: fn})
	return err
}

// stop refuses new work, waits for what is in flight and stops the replica.
func (g *Replica) stop(log *zap.Logger) {
	g.cancel()
	g.starting.Wait()
	g.leader.stop()
	g.batcher.close()
	g.reads.close()
	if err := g.host.StopReplica(g.GroupID, g.ID); err != nil && !errors.Is(err, dragonboat.ErrShardNotFound) {
		log.Warn("stopping a replica failed", zap.Uint64("group", g.GroupID), zap.Error(err))
	}
	g.reads.drain()
}
