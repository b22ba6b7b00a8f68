// Package raft runs the replicas of Raft groups on dragonboat. It proposes commands, serves linearizable reads, tracks leaders,
// changes membership, makes snapshot records, and keeps log and store consistent. It has most of the workarounds that
// shardgroup/dragonboat.md lists.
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
	// ProposalTimeout is how long a proposal waits to be applied. After that, its outcome is unknown.
	ProposalTimeout = 5 * time.Second
	// tickRTT is the length of dragonboat's tick, in units of Options.RTT. Each tick visits every group and makes leaders send a
	// heartbeat, which is all that idle groups do. Commits and reads do not wait for ticks.
	tickRTT = 4
	// ElectionRTT is the minimum election timeout, in units of Options.RTT. The actual timeout is up to twice as long.
	ElectionRTT = 3 * tickRTT
	// maxInMemoryLog limits the bytes of unapplied entries that a replica keeps in memory. It must exceed the largest entry, which
	// is one block of metastorev1.MaxBlockBytes.
	maxInMemoryLog = 128 << 20
	// compactionOverhead is how many entries the log keeps from before the index of a snapshot that the replica has received.
	compactionOverhead = 4096
)

// Replica is the node's replica of a Raft group.
type Replica struct {
	GroupID uint64
	ID      uint64
	host    *dragonboat.NodeHost
	indexer indexer // the same as host, except in tests
	session *client.Session
	Clock   *clock.Group
	batcher *batcher
	reads   *barrier
	sole    sole
	leader  *leadership
	metrics *groupMetrics
	tracing tracing
	// life ends when the replica stops.
	life   context.Context
	cancel context.CancelFunc
	// starting tracks the goroutines that run once after each start; see catchUp.
	starting sync.WaitGroup
	// caughtUp is set once the group is initialized and the replica has applied everything that was acknowledged before its start.
	caughtUp atomic.Bool
	// catchUpErr is the reason why the replica has not caught up yet. It is nil afterwards.
	catchUpErr atomic.Pointer[error]
	members    membershipCache
	status     Cached[statemachine.Status]
	// changes is incremented after each change of the replica's state.
	changes atomic.Uint64
	records lastRecords
	// log is dragonboat's view of the log, or nil before the replica runs. It is cached here because getting it from dragonboat
	// takes a lock that is held while any replica starts.
	log atomic.Pointer[dragonboat.ReadonlyLogReader]
	// machine is the state machine, or nil before the replica runs.
	machine atomic.Pointer[statemachine.Machine]
	// updated is the index of the last entry in the state machine's last completed Update call, or 0 before the first call.
	updated atomic.Uint64
	// commitsPastLog counts the consecutive heartbeats whose commit index was past the end of the log; see intake.
	commitsPastLog atomic.Int32
	// followers tracks which members respond while this replica leads. A voter counts as silent after followerTimeout.
	followers       followers
	followerTimeout time.Duration
	election        election
	// startForgotten is set once forgetStart has been tried.
	startForgotten atomic.Bool
	// rtt is Options.RTT.
	rtt time.Duration
	// roundTimeout is the timeout of a ReadIndex round.
	roundTimeout time.Duration
	// lostAfter is how much longer a proposal waits for its result once the leader has changed, or the replica is stopping.
	lostAfter time.Duration
	// stopped returns why the replica has stopped permanently, or nil. damaged is called when a read finds damage. See failure.go.
	stopped func() error
	damaged func(error)
}

// start starts or restarts the node's replica of a group. The replica is running when start returns, but may still have to catch
// up; see catchUp.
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
	g.sole.possible.Store(aloneIn(record, g.ID))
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
		tracing: newTracing(h.options.Tracing, id), rtt: h.options.RTT,
		lostAfter: max(100*time.Millisecond, 2*h.options.RTT),
		Clock:     h.options.Clock.Group(),
		election:  election{voterFree: make(chan struct{}, 1)},
	}
	if id == clusterv1.DirectoryGroup {
		g.Clock = h.options.Clock.Directory()
	}
	g.followers.unobserved = h.mailbox == nil
	g.stopped = func() error { return h.Stopped(id, replicaID) }
	g.damaged = func(err error) { h.noteDamage(g, err) }
	g.life, g.cancel = context.WithCancel(context.Background())
	g.reads = &barrier{ask: g.readIndex, limit: roundsMax}
	g.batcher = newBatcher(g.sendEntry, g.Clock.Now, g.metrics, g.tracing, &h.Pace)
	g.leader = &leadership{
		replicaID: replicaID, claimTerm: g.claim(h.nodeID), rtt: g.rtt, metrics: g.metrics, log: h.log.With(zap.Uint64("group", id)),
	}
	g.leader.duties, g.leader.led = h.options.Listener.Starts(g), g.Clock.Led
	return g
}

// errGivenUp means that a replica stopped during its start, because it could not restore a snapshot; see Host.recovered.
var errGivenUp = fmt.Errorf("%w: the replica stopped because it cannot load its group's snapshot", fault.ErrNotReady)

// startReplica starts the replica in dragonboat. The group's initial members start with the initial membership. All other
// replicas join, and learn the membership from the log. A restarted replica reads it from its own log.
//
// A replica that joined an existing group did so as a learner. Dragonboat must be given the role that the replica had at the start of
// its log, and panics if a learner's log is started as a voter. So the replica is first started as a learner. If the start of its log
// shows that it was a voter, it is restarted as a voter.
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
		// After a restart, dragonboat neither serves nor removes the entries before the last snapshot record, so remove them here.
		if err := h.raftLog.trim(g.GroupID, g.ID); err != nil {
			return err
		}
	}
	config := h.raftConfig(g)
	config.IsNonVoting = !founder
	start := func() error {
		g.log.Store(nil) // the log reader of a stopped instance is no longer updated
		err := catch(func() error {
			return h.raft.StartOnDiskReplica(members, !founder && !restart, h.machineFactory(g, db), config)
		})
		var panicked *panicError // for example, on a damaged metadata file of a snapshot
		if errors.As(err, &panicked) && !isTransient(err) {
			h.fail(&failure{groupID: g.GroupID, replicaID: g.ID, cause: fmt.Errorf("the replica's Raft files cannot be loaded: %w", err)})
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

// loadTimeout limits the wait for dragonboat's workers to load or unload a replica.
const loadTimeout = 10 * time.Second

// awaitLoaded waits until dragonboat has initialized a replica. Dragonboat panics if a replica is stopped and restarted while
// its workers are still loading it, because it does not yet track that they hold the replica.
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

// untilUnloaded starts a replica that was just stopped, and retries until dragonboat has unloaded the old instance.
func untilUnloaded(ctx context.Context, start func() error) error {
	for deadline := time.Now().Add(loadTimeout); ; loops.Pause(ctx, 5*time.Millisecond) {
		err := start()
		if !errors.Is(err, dragonboat.ErrShardAlreadyExist) {
			return err
		}
		if ctx.Err() != nil || time.Now().After(deadline) {
			return fmt.Errorf("%w: Raft has not unloaded the replica within %s: %w", fault.ErrNotReady, loadTimeout, err)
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
		// CheckQuorum makes a leader step down if it cannot reach a majority. PreVote keeps a candidate from disrupting a working group.
		CheckQuorum: true, PreVote: true,
		ElectionRTT: ElectionRTT / tickRTT, HeartbeatRTT: 1,
		// Turn off dragonboat's automatic snapshots, because the node schedules them for all groups together; see records.go.
		SnapshotEntries: 0, CompactionOverhead: compactionOverhead,
		OrderedConfigChange: true,
		MaxInMemLogSize:     maxInMemoryLog,
	}
}

// Propose replicates a command and returns its result once it is applied.
//
// After ErrOverloaded, ErrNotReady or ErrBadRequest, the command has had no effect. After ErrAmbiguous or the context's error, it is
// unknown whether the command takes effect.
func (g *Replica) Propose(ctx context.Context, command *raftlogv1.Command) (*raftlogv1.Result, error) {
	return g.ProposeAnd(ctx, command, nil)
}

// ProposeAnd is like Propose, and also passes the result to the given callback, even if the caller has given up.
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
	// Use our own timer, because dragonboat's timeout does not fire while the disk hangs.
	over := time.NewTimer(g.Stretch(ProposalTimeout))
	defer over.Stop()
	var outcome dragonboat.RequestResult
	var hurry string
	select {
	case outcome = <-request.ResultC():
	case <-over.C:
		return nil, fmt.Errorf("group %d: %w", g.GroupID, fault.ErrAmbiguous)
	case <-another:
		// Either the entry was lost on its way to the old leader, or the new leader has it and will apply it soon. Dragonboat does not
		// report a lost entry. Wait only briefly, because the group's other proposals are blocked meanwhile.
		hurry = "has a new leader"
	case <-g.life.Done():
		// If all nodes stop at once, the entry never gets a quorum, and its timeout can be as long as that of the shutdown.
		hurry = "is stopping"
	}
	if hurry != "" {
		over.Reset(g.lostAfter)
		select {
		case outcome = <-request.ResultC():
		case <-over.C:
			return nil, fmt.Errorf("group %d %s: %w", g.GroupID, hurry, fault.ErrAmbiguous)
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
	request, err := g.host.Propose(g.session, *buffer, g.Stretch(ProposalTimeout))
	if err != nil {
		return nil, fmt.Errorf("group %d: %w", g.GroupID, fromRaft(err))
	}
	return request, nil
}

var entryBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Read runs a query of package statemachine linearizably. It sees everything that was acknowledged before the call, and works on
// any replica.
func (g *Replica) Read(ctx context.Context, query statemachine.Query) (any, error) {
	ready, err := g.Await(ctx)
	if err != nil {
		return nil, err
	}
	return g.Lookup(ctx, ready, query)
}

// Await returns when the local replica has applied everything that was acknowledged before the call. Concurrent calls share a
// ReadIndex round.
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

// ReadStale runs a query on the replica's local state, which may be stale.
func (g *Replica) ReadStale(query statemachine.Query) (_ any, fault error) {
	defer func() { fault = g.CheckRead(fault) }()
	answer, err := g.host.StaleRead(g.GroupID, query)
	return answer, fromRaft(err)
}

// unreadable converts the store's panic on a failed disk read into ErrNotReady, so that the caller tries another replica. It
// must be deferred directly, because it calls recover.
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

// Rounds reports whether a ReadIndex round is in progress, and how many reads wait for the next one.
func (g *Replica) Rounds() (runs bool, waiting int) { return g.reads.state() }

// HoldRounds blocks ReadIndex rounds, and runs one at a time, for tests. Each call of release lets one round run, and stop
// lets all rounds run. No reads may be in progress when HoldRounds is called.
func (g *Replica) HoldRounds() (release func(), stop func()) {
	ask, gate := g.reads.ask, make(chan struct{})
	g.sole.possible.Store(false)
	g.reads.limit = 1
	g.reads.ask = func(reads int) (*dragonboat.RequestState, error) {
		<-gate
		return ask(reads)
	}
	return func() { gate <- struct{}{} }, sync.OnceFunc(func() { close(gate) })
}

// Watch tracks the changes that this replica applies to a range while an operation moves that range.
func (g *Replica) Watch(of *clusterv1.Range, operation uint64) (*statemachine.Watch, error) {
	machine := g.machine.Load()
	if machine == nil {
		return nil, fmt.Errorf("group %d: %w", g.GroupID, fault.ErrNotReady)
	}
	return machine.Watch(of, operation), nil
}

// AwaitMark has reached called with a snapshot of the state once the replica applies the KIND_MARK entry with the given id. It does not block.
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

// Leads reports whether this replica believes that it leads its group.
func (g *Replica) Leads() bool {
	leader, _, known, err := g.host.GetLeaderID(g.GroupID)
	return err == nil && known && leader == g.ID
}

// HasLeader reports whether this replica knows of a leader of its group.
func (g *Replica) HasLeader() bool {
	_, _, known, err := g.host.GetLeaderID(g.GroupID)
	return err == nil && known
}

// LogTime returns the log time that the group would have if an entry were applied now.
func (g *Replica) LogTime(v statemachine.View) planner.Time {
	return planner.Time(max(v.LogTime, g.Clock.Now().UnixNano()))
}

// Inspect calls fn with a view of the replica's applied state, which may be stale.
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
