package raft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/raftlog"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/compactions"
	"github.com/skerrydb/skerry/storage/kv"
)

// Options are what a node's replicas need to know, and whom they tell.
type Options struct {
	DataDir string
	NodeID  string
	// Where other nodes reach the node's Raft transport, and where it listens, if that is another
	// address.
	RaftAddress, ListenAddress string
	// Raft's unit of time.
	RTT time.Duration
	// Dragonboat's own if nil.
	Transport config.TransportFactory
	Tracing   trace.TracerProvider
	// What all groups apply from one round of snapshot records to the next.
	RecordWork int64
	Engine     *kv.Engine
	// Shared by the groups.
	Cache      *statemachine.Cache
	Clock      *clock.Clock
	Metrics    *Metrics
	Registerer prometheus.Registerer

	Disk     Disk
	Cluster  Cluster
	Listener Listener
}

// Host runs the node's replicas over one Raft log and one store.
type Host struct {
	inventory
	// Eraser must not be changed after Open.
	Eraser   Eraser
	options  Options
	metrics  *Metrics
	registry *registry
	mailbox  *mailbox // nil with dragonboat's own transport
	refusals *refusals
	failures failures
	records  *records
	// Ends when the node closes.
	life       context.Context
	background sync.WaitGroup
	// Replicas are stopped until the disk has space.
	suspended atomic.Bool
	// Held while replicas are started, or suspended.
	placing sync.Mutex

	mu        sync.RWMutex
	raft      *dragonboat.NodeHost // nil before the node has a cluster
	clusterID string
	groups    map[uint64]*Replica
	gone      map[uint64]uint64 // group → replica that dragonboat has stopped by itself
	closed    bool

	// Why removals do not end, as it was told last. Of whoever finishes them.
	unremoved map[uint64]string
}

// NewHost returns a host without replicas: see Open and Place.
func NewHost(life context.Context, options Options, log *zap.Logger) *Host {
	h := &Host{
		inventory: inventory{dataDir: options.DataDir, nodeID: options.NodeID, engine: options.Engine, cache: options.Cache, log: log},
		options:   options, metrics: options.Metrics, life: life,
		registry: newRegistry(), records: newRecords(options.RecordWork),
		refusals: &refusals{disk: options.Disk, refused: options.Metrics.refusedSnapshots, log: log, groups: map[uint64]refusal{}},
		groups:   map[uint64]*Replica{}, gone: map[uint64]uint64{}, unremoved: map[uint64]string{},
	}
	h.Eraser = eraser{h}
	if options.Transport != nil {
		h.mailbox = &mailbox{TransportFactory: options.Transport, intake: newIntake(h), dropped: options.Metrics.undelivered, log: log.Named("raft")}
		h.registry.named = true
	}
	return h
}

// DeploymentID is what Raft's connections of a cluster name themselves by, so
// that clusters do not talk to each other by accident.
func DeploymentID(clusterID string) uint64 { return max(xxhash.Sum64String(clusterID), 1) }

// Open starts Raft, once, when the node has a cluster. What a crash interrupted is completed; no replica
// starts yet.
func (h *Host) Open(clusterID string) error {
	if err := errors.Join(h.checkLog(), h.checkLost()); err != nil {
		return err
	}
	hostname, err := os.Hostname()
	if err != nil {
		return err
	}
	if err := followHostname(h.raftDir(), hostname, DeploymentID(clusterID)); err != nil {
		return err
	}
	raft, err := h.openRaft(DeploymentID(clusterID))
	if err != nil {
		return err
	}
	h.mu.Lock()
	h.raft, h.clusterID = raft, clusterID
	h.mu.Unlock()
	if err := h.removeUnused(); err != nil {
		return err
	}
	removing, _, err := h.FinishRemovals()
	if err != nil {
		return err
	}
	return h.admitLogs(removing)
}

// openRaft starts dragonboat. Over a log that cannot be read or written it may
// panic, or swallow a panic and return nothing; the node cannot start, but its end
// is to be one that an operator understands.
func (h *Host) openRaft(deployment uint64) (raft *dragonboat.NodeHost, err error) {
	broken := fmt.Sprintf("start Raft on %s: the log in %s cannot be opened, see the lines before: check the disk and start the node again; if that fails, %s",
		h.options.RaftAddress, h.raftDir(), fault.WayOut(h.dataDir, h.nodeID))
	defer func() {
		if r := recover(); r != nil {
			raft, err = nil, fmt.Errorf("%s (%v)", broken, r)
		}
	}()
	raft, err = dragonboat.NewNodeHost(h.raftHostConfig(deployment))
	if err != nil {
		return nil, fmt.Errorf("start Raft on %s: %w", h.options.RaftAddress, err)
	}
	if raft == nil {
		return nil, errors.New(broken)
	}
	return raft, nil
}

// CompactAfter is how long a start has the processors for itself: what its stores were
// left to compact comes after it has applied its log.
const CompactAfter = 3 * time.Second

// CompactPace is that of the store of states. Each merge rewrites the level below, and a busy node makes a round of
// records every few seconds, so the tables of several rounds are merged together.
var CompactPace = compactions.Pace{Gather: 15 * time.Second, Rest: 20}

// raftQueueBytes bounds the entries that wait in one connection's queue, and in
// that of a replica for what it receives; one message may exceed it. It must hold
// the largest, of 64 MiB of entries or one entry. Beyond, dragonboat drops what
// comes, and Raft asks again.
const raftQueueBytes = 80 << 20

// applyWorkers is the number of goroutines that apply entries: one for each CPU. Groups that share a worker wait for each
// other, also while one of them reads from the disk, so even a small node has four. More workers than CPUs would only cost
// an idle node, because each wakes five times a second. The number is not part of the data directory's format.
func applyWorkers() uint64 { return uint64(max(4, runtime.GOMAXPROCS(0))) }

func (h *Host) raftHostConfig(deployment uint64) config.NodeHostConfig {
	logDB := config.GetSmallMemLogDBConfig()
	// One worker steps all groups and syncs what they wrote at once, so a group
	// that shares the node costs an entry, not a sync. Both numbers belong to the
	// format of the data directory.
	logDB.Shards = 1
	h.raftLog.Factory = raftlog.NewFactory(CompactAfter, h.log.Named("raft"), h.options.Registerer).
		Telling(h.options.Disk.Synced).Journaling(h.options.Cluster.Journaling)
	h.raftLog.host = h
	h.raftLog.store = &writeOuts{engine: h.engine, raftDir: h.raftDir(), log: &h.raftLog, applied: h.applied}
	c := config.NodeHostConfig{
		NodeHostDir:       h.raftDir(),
		RTTMillisecond:    uint64(tickRTT * h.options.RTT.Milliseconds()),
		RaftAddress:       h.options.RaftAddress,
		ListenAddress:     h.options.ListenAddress,
		DeploymentID:      deployment,
		NodeHostID:        h.nodeID,
		RaftEventListener: h,
		EnableMetrics:     true,
		MaxSendQueueSize:  raftQueueBytes, MaxReceiveQueueSize: raftQueueBytes,
		Expert: config.ExpertConfig{
			NodeRegistryFactory: h.registry,
			LogDB:               logDB,
			LogDBFactory:        &h.raftLog,
			Engine:              config.EngineConfig{ExecShards: 1, CommitShards: 1, ApplyShards: applyWorkers(), SnapshotShards: 4, CloseShards: 4},
		},
	}
	if h.mailbox != nil {
		c.Expert.TransportFactory = h.mailbox
	}
	return c
}

var (
	_ config.NodeRegistryFactory = (*registry)(nil)
	_ raftio.IRaftEventListener  = (*Host)(nil)
)

// LeaderUpdated implements raftio.IRaftEventListener.
func (h *Host) LeaderUpdated(info raftio.LeaderInfo) {
	if g := h.Replica(info.ShardID); g != nil && g.ID == info.ReplicaID {
		g.leader.observe(info)
	}
	h.options.Listener.Led(info.ShardID, info.LeaderID)
}

// NodeHost returns dragonboat's host, nil before the node has a cluster.
func (h *Host) NodeHost() *dragonboat.NodeHost {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.raft
}

// Log returns the Raft log, nil before the node has a cluster.
func (h *Host) Log() *raftlog.Log { return h.raftLog.log.Load() }

// GivenUp says why a running replica does without its group's state; nil if it does not.
func (h *Host) GivenUp(groupID uint64) error { return h.refusals.givenUp(groupID) }

// ShortDisk words a report on the disk so that a node whose disk is too small for a group gets no more of them.
func (h *Host) ShortDisk(report *nodev1.DiskReport) *nodev1.DiskReport {
	return h.refusals.shortDisk(report)
}

// NodeID returns the node's identity.
func (h *Host) NodeID() string { return h.nodeID }

// SetAddress says where a node's Raft is; empty: nobody knows.
func (h *Host) SetAddress(nodeID, address string) { h.registry.setAddress(nodeID, address) }

// Groups returns the groups with a replica on the node, sorted.
func (h *Host) Groups() []uint64 {
	h.mu.RLock()
	defer h.mu.RUnlock()
	ids := make([]uint64, 0, len(h.groups))
	for id := range h.groups {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	return ids
}

// Replica returns the running replica of a group, or nil.
func (h *Host) Replica(id uint64) *Replica {
	h.mu.RLock()
	defer h.mu.RUnlock()
	return h.groups[id]
}

// Replicas returns the running replicas in order of their groups.
func (h *Host) Replicas() []*Replica {
	var groups []*Replica
	for _, id := range h.Groups() {
		if g := h.Replica(id); g != nil {
			groups = append(groups, g)
		}
	}
	return groups
}

// add reports false if the node is closed.
func (h *Host) add(g *Replica) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed {
		return false
	}
	h.groups[g.GroupID] = g
	return true
}

// runs tells whether the node runs a replica of a group. Dragonboat stops those that left their group by itself.
func (h *Host) runs(groupID uint64) bool {
	g := h.Replica(groupID)
	if g == nil {
		return false
	}
	if _, err := h.raft.GetLogReader(g.GroupID); err == nil {
		return true
	}
	h.halt(g)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.gone[groupID] = g.ID
	return false
}

// halt stops a replica for now.
func (h *Host) halt(g *Replica) {
	g.stop(h.log)
	h.mu.Lock()
	if h.groups[g.GroupID] == g {
		delete(h.groups, g.GroupID)
	}
	h.mu.Unlock()
	h.options.Listener.Ended(g.GroupID)
}

// ErrSuspended means that replicas are stopped until the disk has space.
var ErrSuspended = fmt.Errorf("%w: the disk is full: replicas are stopped until there is space", fault.ErrNotReady)

// Place makes the replica run that a group has on this node, and reports whether it was started for that.
func (h *Host) Place(record *clusterv1.Group) (started bool, err error) {
	h.placing.Lock()
	defer h.placing.Unlock()
	if h.Suspended() {
		return false, ErrSuspended
	}
	id, own := record.GetGroupId(), record.ReplicaOn(h.nodeID)
	if h.runs(id) {
		return false, nil
	}
	h.mu.RLock()
	gone := h.gone[id]
	h.mu.RUnlock()
	if own.GetRole() == clusterv1.ReplicaRole_REPLICA_ROLE_LEAVING && gone == own.GetReplicaId() {
		return false, nil // it has left, and only its record is still there
	}
	if err := cmp.Or(h.Stopped(id, own.GetReplicaId()), h.refusals.waits(id)); err != nil {
		return false, err
	}
	err = h.start(record)
	return true, cmp.Or(h.Stopped(id, own.GetReplicaId()), err)
}

// Suspended tells whether replicas are stopped until the disk has space.
func (h *Host) Suspended() bool { return h.suspended.Load() }

// Suspend stops all replicas, or lets them start again, and reports whether that is a change. It does not
// wait for them.
func (h *Host) Suspend(full bool) bool {
	if h.suspended.Swap(full) == full {
		return false
	}
	h.background.Go(func() {
		h.placing.Lock()
		defer h.placing.Unlock()
		if h.Suspended() {
			stopAll(h.Replicas(), h.halt)
		}
	})
	return true
}

// Close stops what runs, in order: what is in flight, replicas, Raft. Nothing starts any more.
func (h *Host) Close() {
	h.mu.Lock()
	h.closed = true
	h.mu.Unlock()
	h.background.Wait()
	stopAll(h.Replicas(), func(g *Replica) { g.stop(h.log) })
	if h.raft != nil {
		h.raft.Close()
	}
}

// stopAll stops replicas at the same time and waits for them.
func stopAll(groups []*Replica, stop func(*Replica)) {
	var stopping sync.WaitGroup
	for _, g := range groups {
		stopping.Go(func() { stop(g) })
	}
	stopping.Wait()
}
