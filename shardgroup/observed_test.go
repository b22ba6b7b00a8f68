package shardgroup

import (
	"context"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/zap"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// OpenObserved is like Open, but installs wrappers that call the test's hooks. The wrappers intercept the node's calls to its groups and
// peers, and the removal of its replicas.
func OpenObserved(_ context.Context, options Options, log *zap.Logger, registerer prometheus.Registerer) (*Node, error) {
	o := options.observer()
	options.Tracing = o.TracerProvider
	n, err := assemble(options, o.recordWork, log, registerer)
	if err != nil {
		return nil, err
	}
	n.groups, n.peers = observedGroups{n.groups, o, &sync.Map{}}, observedPeers{n.peers, o}
	n.host.Eraser = observedEraser{n.host.Eraser, o}
	if err := n.start(); err != nil {
		return nil, n.abandon(err)
	}
	return n, nil
}

// observer holds the hooks that a test has set for a node. Options has no field for hooks, so the observer is stored in Options.Tracing
// until OpenObserved extracts it.
type observer struct {
	trace.TracerProvider
	transfer   func(step string)
	move       func(group uint64, step *raftlogv1.MoveStep) error
	removal    func(step string) error
	recordWork int64
}

func (o *Options) observer() observer {
	if set, ok := o.Tracing.(observer); ok {
		return set
	}
	return observer{
		TracerProvider: o.Tracing,
		transfer:       func(string) {},
		move:           func(uint64, *raftlogv1.MoveStep) error { return nil },
		removal:        func(string) error { return nil },
		recordWork:     raft.DefaultRecordWork,
	}
}

func (o *Options) observe(change func(*observer)) {
	changed := o.observer()
	change(&changed)
	o.Tracing = changed
}

// OnTransfer sets a function that is called at each step of the node's transfers.
func (o *Options) OnTransfer(fn func(step string)) { o.observe(func(o *observer) { o.transfer = fn }) }

// OnMove sets a function that is called before the node proposes a step of a move. If it returns an error, the step is not
// proposed and fails with that error.
func (o *Options) OnMove(fn func(group uint64, step *raftlogv1.MoveStep) error) {
	o.observe(func(o *observer) { o.move = fn })
}

// OnRemoval sets a function that is called between the steps of a replica's removal. An error aborts the removal at that point.
func (o *Options) OnRemoval(fn func(step string) error) {
	o.observe(func(o *observer) { o.removal = fn })
}

// RecordEvery sets the amount of applied work after which the node makes a round of snapshot records.
func (o *Options) RecordEvery(work int64) { o.observe(func(o *observer) { o.recordWork = work }) }

// OnDecision sets a function that is called after a group has decided on a poll. It runs before the decision is proposed or, for
// an empty decision, before leadership is confirmed.
func (n *Node) OnDecision(groupID uint64, fn func()) {
	n.groups.(observedGroups).decided.Store(groupID, fn)
}

type observedGroups struct {
	groups.Groups
	observer
	// decided maps group ids to the func() that OnDecision has set.
	decided *sync.Map
}

func (o observedGroups) afterDecision(g *raft.Replica) {
	if fn, set := o.decided.Load(g.GroupID); set {
		fn.(func())()
	}
}

func (o observedGroups) StillLeads(ctx context.Context, g *raft.Replica, epoch uint64) (bool, error) {
	o.afterDecision(g)
	return o.Groups.StillLeads(ctx, g, epoch)
}

func (o observedGroups) Propose(ctx context.Context, g *raft.Replica, command groups.Command) (*raftlogv1.Result, error) {
	var applied string
	switch payload := command.Payload.(type) {
	case *raftlogv1.CompactionDecision:
		o.afterDecision(g)
		if len(payload.GetComplete()) > 0 {
			applied = "completed"
		}
	case *raftlogv1.AcceptTransfers:
		applied = "accepted"
	case *raftlogv1.AckTransfers:
		o.transfer("before ack")
		applied = "acked"
	case *raftlogv1.MoveStep:
		if err := o.move(g.GroupID, payload); err != nil {
			return nil, err
		}
	}
	result, err := o.Groups.Propose(ctx, g, command)
	if result != nil && applied != "" {
		o.transfer(applied)
	}
	return result, err
}

type observedPeers struct {
	peers.Peers
	observer
}

func (o observedPeers) ForGroup(groupID uint64, attempt int) (peers.Node, error) {
	node, err := o.Peers.ForGroup(groupID, attempt)
	return observedNode{node, o.observer}, err
}

type observedNode struct {
	peers.Node
	observer
}

func (o observedNode) AcceptTransfers(ctx context.Context, request *nodev1.AcceptTransfersRequest) (*nodev1.AcceptTransfersResponse, error) {
	o.transfer("before send")
	defer o.transfer("answered")
	return o.Node.AcceptTransfers(ctx, request)
}

type observedEraser struct {
	raft.Eraser
	observer
}

func (o observedEraser) EraseLog(groupID, replicaID uint64) error {
	if err := o.removal("marked"); err != nil {
		return err
	}
	if err := o.Eraser.EraseLog(groupID, replicaID); err != nil {
		return err
	}
	return o.removal("log removed")
}

func (o observedEraser) EraseStore(groupID uint64) error {
	if err := o.Eraser.EraseStore(groupID); err != nil {
		return err
	}
	return o.removal("store emptied")
}
