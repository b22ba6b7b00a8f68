// Package controller runs on the directory's leader. It brings the cluster, step by step, to the state that the directory describes,
// and carries out operators' requests.
package controller

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/doctor"
	"github.com/skerrydb/skerry/planner/placement"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/clock"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	controlInterval = time.Second
	// controlPause is how long the controller waits after it has taken a step. It is shorter than controlInterval, because the next
	// step may already be possible.
	controlPause = 100 * time.Millisecond
	// stepTimeout limits one call to a node or to the directory.
	stepTimeout = 2 * time.Second
	// The same failure is logged at most once per logInterval. loggedMax limits the failures that are tracked for this purpose.
	logInterval = 30 * time.Second
	loggedMax   = 4096
	// gatherBeats is how many heartbeat intervals a request waits for nodes that have not yet reported to a new leader. It must be
	// small, because routers try another node after 2 s.
	gatherBeats = 1.5
	// After a leadership transfer is requested, the group is left alone until a new leader is reported or transferTimeout passes. The
	// timeout doubles after each failed transfer, up to maxTransferFactor times its first value, because
	// the group accepts no writes during an attempt.
	transferTimeout   = 4 * time.Second
	maxTransferFactor = 30
)

// Options holds the settings and dependencies of a Controller.
type Options struct {
	Cluster *cluster.Cluster
	Clock   *clock.Clock
	// HeartbeatInterval is the time between two reports of a node. RTT is Raft's unit of time: the election timeout is a multiple of it.
	HeartbeatInterval, RTT time.Duration
	// Steps counts the controller's steps, by kind and result.
	Steps *prometheus.CounterVec
	// Moves counts the finished range moves, by outcome.
	Moves     *prometheus.CounterVec
	Balance   *BalanceMetrics
	Health    *Health
	Peers     peers.Peers
	Placement Placement
	// Periods returns the tenants' retention limits.
	Periods func() (retention.Periods, error)
	// SilentBefore is how long each node had been silent under the previous leader, by node id.
	SilentBefore map[string]time.Duration
}

// Placement supplies the findings of adaptive placement, whose manager runs alongside the controller.
type Placement interface {
	Findings() []*nodev1.Finding
}

// Controller receives the nodes' reports, and brings the cluster step by step to the state that the directory describes. It has no
// state that a successor could not rebuild: the desired state is in the directory, and the actual state is in the reports.
//
//	reports ─► picture ─► planner/placement ─► actions ─► directory, groups
//	             ▲                                            │
//	             └────────────────────────────────────────────┘
type Controller struct {
	options Options
	group   *raft.Replica
	// since is the directory's log time when the controller started, and began is the same moment on the monotonic clock. The monotonic clock keeps changes of
	// the wall clock from affecting how long a node counts as silent.
	since planner.Time
	began time.Time
	// reference is the time reference against which nodes compare their clocks.
	reference *clock.Reference

	log  *zap.Logger
	wake chan struct{}
	// gathered is closed once all nodes have reported.
	gathered chan struct{}

	mu    sync.Mutex
	views map[string]placement.NodeView
	// notes has the explanations from the last plan.
	notes []string
	// transfers has the pending leadership transfers, by group id.
	transfers map[uint64]transfer
	leaders   map[uint64]leadership
	// running has the steps in flight.
	running   map[work]underway
	directory raft.Cached[statemachine.Directory]
	// logged records when each failure was last logged.
	logged map[string]time.Time
	// ledger tracks the progress of range moves.
	ledger   *ledger
	balancer *balancer

	steps sync.WaitGroup
	// stops is held while the controller decides whether a node may stop.
	stops sync.Mutex
	// pausing is a lock that holds a value while the controller pauses or resumes compaction.
	pausing chan struct{}
	// heldUntil is the controller's time before which placement takes no step, because several nodes are being decommissioned.
	heldUntil atomic.Int64
	// doubts is what the last diagnosis has left open.
	doubts atomic.Pointer[doctor.Doubts]
}

type transfer struct {
	at     time.Time
	leader string // the old leader's node; the transfer is over once another node leads
	// timeout is how long the transfer may take.
	timeout time.Duration
}

// node returns the client for a node, which may be the local node.
func (c *Controller) node(nodeID string) (peers.Node, error) { return c.options.Peers.Node(nodeID) }

// stretch lengthens a timeout for Options.RTT.
func (c *Controller) stretch(d time.Duration) time.Duration { return raft.Stretch(d, c.options.RTT) }

// next returns the record of a new transfer in the same group. The timeout doubles if the previous transfer has just failed.
func (t transfer) next(leader string, first time.Duration) transfer {
	next := transfer{time.Now(), leader, first}
	if t.leader == leader && time.Since(t.at) < 2*t.timeout {
		next.timeout = min(2*t.timeout, maxTransferFactor*first)
	}
	return next
}

// New returns a controller for one term of directory leadership.
func New(g *raft.Replica, options Options, log *zap.Logger) *Controller {
	c := &Controller{
		options: options, group: g, since: planner.Time(g.Clock.Now().UnixNano()), began: time.Now(), reference: options.Clock.Reference(), log: log,
		wake: make(chan struct{}, 1), gathered: make(chan struct{}), views: map[string]placement.NodeView{}, transfers: map[uint64]transfer{},
		leaders: map[uint64]leadership{},
		running: map[work]underway{}, logged: map[string]time.Time{}, ledger: newLedger(), pausing: make(chan struct{}, 1),
	}
	c.balancer = &balancer{Controller: c, due: make(chan struct{}, 1), measured: c.began}
	return c
}

// Run runs the controller until the leadership ends.
func (c *Controller) Run(ctx context.Context) {
	defer c.steps.Wait()
	c.steps.Go(func() { c.balancer.run(ctx) })
	c.steps.Go(func() { c.watchHealth(ctx) })
	c.steps.Go(func() { c.compareReplicas(ctx) })
	wait := controlInterval
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
			loops.Wake(c.balancer.due)
			loops.Pause(ctx, controlPause)
		case <-time.After(wait):
		}
		wait = controlInterval
		if c.step(ctx) {
			loops.Wake(c.balancer.due) // wake the balancer, because the groups' weights are valid for one map version only
			wait = controlPause
		}
	}
}

// now returns the controller's time, which is monotonic.
func (c *Controller) now() planner.Time { return c.since.Add(time.Since(c.began)) }

// Hear records a node's report.
func (c *Controller) Hear(report *nodev1.NodeReport) error {
	id := report.GetNode().GetNodeId()
	m := c.options.Cluster.Map()
	if m == nil || m.Node(id) == nil {
		return fmt.Errorf("%w: node %s is not registered yet", fault.ErrNotReady, id)
	}
	if err := cluster.Outlived(m, report.GetNode()); err != nil {
		return err
	}
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	before := c.views[id]
	view := placement.NodeView{LastHeard: now, HeardSince: before.HeardSince, Deposed: before.Deposed, Report: report}
	if before.Report == nil || now.Sub(before.LastHeard) > c.placement().AliveWithin || before.Report.GetProcessId() != report.GetProcessId() {
		view.HeardSince = now
	}
	c.views[id] = view
	c.noteLeaders(report, now)
	c.gather(m)
	if !slices.EqualFunc(before.Report.GetReplicas(), report.GetReplicas(), sameStanding) {
		loops.Wake(c.wake)
	}
	return nil
}

// sameStanding reports whether two reports of a replica agree in every field whose change could unblock a placement step.
func sameStanding(a, b *nodev1.GroupReplica) bool {
	return a.GetReplicaId() == b.GetReplicaId() && a.GetState() == b.GetState() && a.GetLeaderReplicaId() == b.GetLeaderReplicaId() &&
		a.GetInitialised() == b.GetInitialised() && a.GetMembership().GetConfigId() == b.GetMembership().GetConfigId()
}

// gather closes c.gathered once all nodes have reported. The caller holds c.mu.
func (c *Controller) gather(m *clusterv1.Map) {
	select {
	case <-c.gathered:
		return
	default:
	}
	for _, node := range m.Proto().GetNodes() {
		if _, heard := c.views[node.GetNodeId()]; !heard && !node.Gone() {
			return
		}
	}
	close(c.gathered)
}

// awaitReports gives live nodes time to send their first report to a new leader.
func (c *Controller) awaitReports(ctx context.Context) {
	timeout := time.Duration(gatherBeats * float64(c.options.HeartbeatInterval))
	loops.PauseUnless(ctx, time.Until(c.began.Add(timeout)), c.gathered)
}

// awaitMembers gives groups that are electing a leader time to report their members. Such elections happen after many nodes start, or
// while leaders move off a node that was just decommissioned.
func (c *Controller) awaitMembers(ctx context.Context) {
	deadline := max(c.since.Add(c.placement().AliveWithin), c.now().Add(c.options.HeartbeatInterval))
	c.awaitGroups(ctx, deadline, func(g placement.GroupHealth) bool { return g.MembersUnknown })
}

// awaitHeartbeat waits for a node's next report, or until the node counts as silent. The wait is needed because a node that has just
// stopped still counts as alive.
func (c *Controller) awaitHeartbeat(ctx context.Context, nodeID string) {
	heard := func() planner.Time {
		c.mu.Lock()
		defer c.mu.Unlock()
		return c.views[nodeID].LastHeard
	}
	for last := heard(); ctx.Err() == nil && heard() == last && c.now().Sub(last) <= c.placement().AliveWithin; {
		loops.Pause(ctx, c.options.HeartbeatInterval/10)
	}
}

// unheard reports whether it is too early to know if a node is alive: it has not reported yet, and this leader has only just started.
func (c *Controller) unheard(p placement.Picture, node *clusterv1.Node) bool {
	_, heard := p.Nodes[node.GetNodeId()]
	return !heard && !node.Gone() && p.Now.Sub(c.since) <= c.placement().AliveWithin
}

// Compare returns the majority's time for a heartbeat response, computed from the clocks of the live nodes.
func (c *Controller) Compare() *nodev1.ClockReference {
	now, within := c.now(), c.placement().AliveWithin
	complete := true
	var clocks []*nodev1.ClockReport
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, node := range c.options.Cluster.Map().Proto().GetNodes() {
		view, heard := c.views[node.GetNodeId()]
		switch {
		case node.Gone():
		case !heard:
			complete = complete && now.Sub(c.since) > within
		case now.Sub(view.LastHeard) <= within && view.Report.GetClock() != nil:
			clocks = append(clocks, view.Report.GetClock())
		}
	}
	return c.reference.Answer(clocks, complete)
}

func (c *Controller) placement() placement.Config {
	config := placement.Defaults()
	// Scale the timeouts with the heartbeat interval, which is shorter in tests and small clusters.
	beat := c.options.HeartbeatInterval
	config.AliveWithin = max(5*beat, 10*raft.ElectionRTT*c.options.RTT/2)
	config.LearnerSilence = c.stretch(config.LearnerSilence) // It must stay longer than AliveWithin.
	if beat < time.Second {
		scale := func(d time.Duration) time.Duration { return d * beat / time.Second }
		config.LearnerSilence, config.Settle, config.Seasoned = scale(config.LearnerSilence), scale(config.Settle), scale(config.Seasoned)
	}
	return config
}

// picture returns the current view of the cluster, and the operations in the directory.
func (c *Controller) picture() (placement.Picture, []*clusterv1.Operation, error) {
	directory, err := c.directory.Get(c.group, statemachine.ReadDirectory{})
	if err != nil {
		return placement.Picture{}, nil, err
	}
	if directory.Map == nil {
		return placement.Picture{}, nil, fmt.Errorf("%w: the directory group is empty", fault.ErrNotReady)
	}
	p := placement.Picture{Map: directory.Map, Nodes: map[string]placement.NodeView{}, Now: c.now(), Since: c.since, Rebalance: directory.Rebalance}
	p.SilentBefore = c.options.SilentBefore
	c.balancer.weigh(&p)
	p.Moving = movingGroups(pausedWith(p, directory.Operations))
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, node := range directory.Map.GetNodes() {
		if view, ok := c.views[node.GetNodeId()]; ok {
			p.Nodes[node.GetNodeId()] = view
		}
	}
	return p, directory.Operations, nil
}

// step takes all actions that are possible now, and reports whether the directory changed.
func (c *Controller) step(ctx context.Context) bool {
	picture, operations, err := c.picture()
	if err != nil {
		return false
	}
	if c.takeOver(ctx, picture) {
		return true // the map has changed, so a plan made now would be outdated
	}
	c.ledger.keep(operations)
	// Go through the operations oldest first, so that started operations finish before new ones start.
	for _, operation := range slices.Backward(pausedWith(picture, operations)) {
		switch {
		case operation.Ended():
		case operation.GetKind() == clusterv1.Operation_KIND_MOVE:
			c.move(ctx, picture, operations, operation)
		default:
			c.launch(ctx, brief, work{operation: operation.GetOperationId()}, leaderOf(picture, operation.GetGroupId()), func(ctx context.Context) bool {
				err := c.runOperation(ctx, operation)
				return c.count("operation", fmt.Sprint(operation.GetOperationId()), "operation "+fmt.Sprint(operation.GetOperationId()), err)
			})
		}
	}
	c.clearLeftovers(ctx, picture, operations)
	if c.emptyGroups(ctx, picture, operations) {
		return true
	}
	// A picture from the middle of a hold that has ended is harmless: the directory refuses changes that expect its map version.
	if c.now() < planner.Time(c.heldUntil.Load()) {
		return false
	}
	actions, notes := placement.Plan(picture, c.placement())
	c.mu.Lock()
	c.notes = notes
	c.mu.Unlock()
	version, done := picture.Map.GetCluster().GetMapVersion(), false
	for _, action := range actions {
		switch {
		case ctx.Err() != nil:
			return done
		case c.settling(picture, action), staysForRestore(picture.Map.GetCluster(), action):
		case action.Kind == placement.ActivateGroup:
			c.launch(ctx, activating, work{group: action.Group}, leaderOf(picture, action.Group), func(ctx context.Context) bool {
				return c.taken(action, c.activate(ctx, action))
			})
		case directoryChange(action) == nil:
			c.launch(ctx, brief, work{group: action.Group}, leaderOf(picture, action.Group), func(ctx context.Context) bool {
				if action.Kind == placement.TransferLeader {
					return c.takeTransfer(ctx, picture, action)
				}
				_, err := c.act(ctx, picture, action, 0)
				return c.taken(action, err)
			})
		default:
			// Directory changes run one at a time, because each expects the map version that the previous change produced.
			attempt, cancel := context.WithTimeout(ctx, c.stretch(stepTimeout))
			next, err := c.act(attempt, picture, action, version)
			cancel()
			if c.taken(action, err) {
				version, done = next, true
				continue
			}
			if !errors.Is(err, fault.ErrRefused) && !errors.Is(err, fault.ErrBadRequest) {
				return done // the directory is not responding
			}
			if now, _, err := c.picture(); err == nil && now.Map.GetCluster().GetMapVersion() != version {
				return true // another request changed the map, so the plan is outdated
			}
		}
	}
	return done
}

// taken counts a placement action, and reports whether it succeeded. Repeated failures are logged only occasionally.
func (c *Controller) taken(action placement.Action, err error) bool {
	// A new replica takes four steps, of which the history needs only the one that changes the directory's members.
	changesMembers := directoryChange(action) != nil && action.Kind != placement.SetRole
	if err == nil && (changesMembers || action.Kind == placement.TransferLeader) {
		c.options.Steps.WithLabelValues(action.Kind.String(), "ok").Inc()
		level := zap.InfoLevel
		if action.Kind == placement.GiveUpNode { // The node has lost its disk.
			level = zap.WarnLevel
		}
		c.log.Log(level, "the controller completed a step: "+action.String(), stepEvent(action))
		return true
	}
	return c.count(action.Kind.String(), fmt.Sprint(action.Group, action.Replica, action.Node), action.String(), err)
}

// count records a step in the metrics and the log, and reports whether it succeeded. The parameter subject distinguishes steps of the
// same kind.
func (c *Controller) count(kind, subject, action string, err error) bool {
	if err == nil {
		c.options.Steps.WithLabelValues(kind, "ok").Inc()
		c.log.Info("the controller completed a step", zap.String("action", action))
		return true
	}
	if errors.Is(err, context.Canceled) {
		return false // the controller is stopping, so the step does not count as failed
	}
	c.options.Steps.WithLabelValues(kind, "failed").Inc()
	key := kind + subject
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.logged) > loggedMax {
		clear(c.logged)
	}
	if time.Since(c.logged[key]) > logInterval {
		c.logged[key] = time.Now()
		c.log.Info("a step of the controller failed, will plan again", zap.String("action", action), zap.Error(err))
	}
	return false
}

// settling reports whether an action is a leadership transfer for a group whose previous transfer is still pending.
func (c *Controller) settling(picture placement.Picture, action placement.Action) bool {
	if action.Kind != placement.TransferLeader {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	t, ok := c.transfers[action.Group]
	if !ok {
		return false
	}
	if leader := leaderOf(picture, action.Group); leader != "" && leader != t.leader {
		delete(c.transfers, action.Group)
		return false
	}
	return time.Since(t.at) <= t.timeout
}

// State describes the cluster for operators.
func (c *Controller) State(ctx context.Context) (*nodev1.ClusterStateResponse, error) {
	// The caller keeps half of its time, or a directory whose last leader has just been stopped would look unavailable.
	if deadline, limited := ctx.Deadline(); limited {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	c.awaitReports(ctx)
	picture, operations, err := c.picture()
	if err != nil {
		return nil, err
	}
	c.mu.Lock()
	notes := c.notes
	c.mu.Unlock()
	operations = c.ledger.withProgress(pausedWith(picture, operations))
	response := &nodev1.ClusterStateResponse{Map: picture.Map, Operations: operations, LeaderNodeId: c.options.Cluster.ID()}
	actions, _ := placement.Plan(picture, c.placement())
	for _, action := range actions {
		response.Plan = append(response.Plan, action.String())
	}
	response.Plan = append(response.Plan, notes...)
	cutOff := cutOffGroups(placement.Judge(picture, c.placement()))
	for _, node := range picture.Map.GetNodes() {
		liveness := &nodev1.NodeLiveness{NodeId: node.GetNodeId(), SilentFor: -1, CutOffGroups: cutOff[node.GetNodeId()]}
		liveness.Unheard = c.unheard(picture, node) || doctor.Joining(picture, c.placement(), node)
		if view, ok := picture.Nodes[node.GetNodeId()]; ok {
			silent := picture.Now.Sub(view.LastHeard)
			liveness.Alive, liveness.SilentFor, liveness.Report = silent <= c.placement().AliveWithin, int64(silent), view.Report
		}
		response.Nodes = append(response.Nodes, liveness)
	}
	response.Rebalance, response.Findings = c.diagnose(picture, operations)
	return response, nil
}
