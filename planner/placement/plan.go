package placement

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Plan returns the steps to take now, in this order, and what would be done but for
// a reason. There is at most one step for each group.
func Plan(p Picture, c Config) (actions []Action, notes []string) {
	w := newWorld(p, c)
	if w == nil {
		return nil, []string{"there is no map yet"}
	}
	steps, balance := stepper{w}, balancer{w}
	for _, g := range w.groups {
		steps.step(g)
	}
	if steps.resize() {
		balance.balanceReplicas()
	}
	steps.removeNodes()
	balance.evacuate()
	balance.balanceLeaders()
	return w.actions, w.notes
}

// world is a picture, worked out, and the plan as it grows.
type world struct {
	Picture
	c        Config
	settings *clusterv1.Settings
	settled  bool
	// How long syncs take on the better half of the nodes; 0 if that is not known.
	usualSync time.Duration
	// Sorted by id.
	nodes  []*node
	byID   map[string]*node
	groups []*group
	// How many nodes are eligible, and how many others may be soon.
	eligible, hopeful int
	// Nodes that are to have replicas, but are given none.
	refusing []*node
	// Zones of nodes that get replicas for balance.
	open map[string]bool

	actions []Action
	notes   []string
	// Groups that have their step, or wait for one that was begun.
	busy map[uint64]bool
	// Learners that catch up, of large groups and of small ones.
	adding, addingSmall int
}

// newWorld is nil without a map.
func newWorld(p Picture, c Config) *world {
	if p.Map.GetCluster() == nil {
		return nil
	}
	w := &world{
		Picture: p, c: c, settings: p.Map.GetCluster().GetSettings(), settled: settled(p, c),
		byID: map[string]*node{}, busy: map[uint64]bool{}, open: map[string]bool{},
	}
	reports := map[uint64]map[uint64]*nodev1.GroupReplica{}
	replaced := map[string]bool{}
	for _, row := range p.Map.GetNodes() {
		if row.Gone() {
			continue
		}
		for _, other := range p.Map.Replaced(row) {
			replaced[other.GetNodeId()] = true
		}
	}
	for _, row := range p.Map.GetNodes() {
		n := newNode(row, p, c, w.settings.RepairAfterOrDefault(), replaced[row.GetNodeId()])
		w.nodes = append(w.nodes, n)
		w.byID[n.id] = n
		for _, r := range n.report.GetReplicas() {
			if reports[r.GetGroupId()] == nil {
				reports[r.GetGroupId()] = map[uint64]*nodev1.GroupReplica{}
			}
			reports[r.GetGroupId()][r.GetReplicaId()] = r
		}
	}
	slices.SortFunc(w.nodes, func(a, b *node) int { return cmp.Compare(a.id, b.id) })
	w.compareDisks()
	streams := map[uint64]bool{}
	for _, r := range p.Map.GetRanges() {
		if r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM {
			streams[r.GetGroupId()] = true
		}
	}
	for _, move := range p.Rebalance.GetMoves() {
		if p.Rebalance.Open() && move.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM {
			streams[move.GetToGroup()] = true
		}
	}
	for _, row := range p.Map.GetGroups() {
		g := newGroup(row, w.byID, reports[row.GetGroupId()], w.settings)
		g.streams, g.moving, g.extra = streams[g.id], p.Moving[g.id], p.Weights[g.id]
		g.small = c.SmallAddsMax > 0 && g.leading() != nil && g.leading().report.GetBlocks() <= c.SmallBlocks
		w.groups = append(w.groups, g)
		w.judgeContact(g)
	}
	w.countPlaces()
	for _, g := range w.groups {
		w.weigh(g)
	}
	slices.SortFunc(w.groups, func(a, b *group) int { return cmp.Compare(a.id, b.id) })
	return w
}

// countPlaces looks at each node once, for all groups: there may be thousands of these.
func (w *world) countPlaces() {
	for _, n := range w.nodes {
		switch {
		case n.eligible():
			w.eligible++
		case n.hopeful():
			w.hopeful++
		}
		if n.welcomes() {
			w.open[n.zone] = true
		}
		if !n.gone() && !n.eligible() {
			w.refusing = append(w.refusing, n)
		}
	}
}

// weigh counts what a group costs its nodes.
func (w *world) weigh(g *group) {
	for _, r := range g.rows {
		if r.node != nil && r.role != leavingRole {
			r.node.hold(g, 1)
		}
		// One that catches up, or has yet to start. One that is cut off receives nothing, and must not hold up repairs.
		if r.role == learnerRole && r.trouble() == "" && !r.cutOff && !(r.member() && g.caughtUp(r, w.c.GapMax)) {
			w.countLearner(g)
		}
	}
	if r := g.replicas[g.leader]; r != nil && r.node != nil {
		r.node.lead(g, 1)
	}
	if kept := g.kept(); len(kept) > w.goal(g, false) {
		g.setArriving(kept[len(kept)-1])
	}
}

func (w *world) countLearner(g *group) {
	if g.small {
		w.addingSmall++
	} else {
		w.adding++
	}
}

func (w *world) act(a Action, format string, args ...any) {
	a.Reason = fmt.Sprintf(format, args...)
	w.actions = append(w.actions, a)
	if a.Group != 0 {
		w.busy[a.Group] = true
	}
}

func (w *world) note(format string, args ...any) {
	w.notes = append(w.notes, fmt.Sprintf(format, args...))
}

func (w *world) setRole(g *group, r *replica, role clusterv1.ReplicaRole, format string, args ...any) {
	w.act(Action{Kind: SetRole, Group: g.id, Replica: r.id, Node: r.nodeID, Role: role}, format, args...)
}

func (w *world) raft(kind Kind, g *group, r *replica, format string, args ...any) {
	w.act(Action{Kind: kind, Group: g.id, Replica: r.id, Node: r.nodeID, ConfigID: g.members.GetConfigId()}, format, args...)
}

// removeNodes ends what a decommission, a loss or a replacement began.
func (w stepper) removeNodes() {
	if !w.settled {
		return
	}
	for _, n := range w.nodes {
		leaves := n.state == clusterv1.NodeState_NODE_STATE_DECOMMISSIONING || n.state == clusterv1.NodeState_NODE_STATE_LOST
		switch {
		case !leaves && !(n.replaced && n.dead):
		case slices.ContainsFunc(w.groups, func(g *group) bool { return g.occupied(n.id) }):
		case leaves:
			w.act(Action{Kind: RemoveNode, Node: n.id}, "it is %s and has no replica any more", stateName(n.state))
		default:
			// LOST is for ever, so it waits until no group could need the node's data.
			w.act(Action{Kind: GiveUpNode, Node: n.id}, "an empty node has taken its place, and it has no replica any more")
		}
	}
}

// Picture is the cluster as the controller sees it at one moment. Times are its own
// clock. Nothing in it is changed.
type Picture struct {
	Map *clusterv1.RangeMap
	// By node id. A node that is missing was not heard of since Since.
	Nodes map[string]NodeView
	Now   planner.Time
	// Since when the controller gathers reports: silence counts from there on.
	Since planner.Time
	// How long nodes had been silent before Since, by node id. It counts until a node is heard of.
	SilentBefore map[string]time.Duration
	// Groups between which a range moves.
	Moving map[uint64]bool
	// The last one; nil for none.
	Rebalance *clusterv1.Rebalance
	// Of groups with much load or data. Without any, replicas and leaders are balanced by their numbers.
	Weights map[uint64]Weight
	// The weights are about to change: nothing is moved for balance.
	Unsteady bool
}

// NodeView is what was heard of a node.
type NodeView struct {
	LastHeard planner.Time
	// Since when it reports without a gap; 0 if that is not known, which counts as
	// long ago.
	HeardSince planner.Time
	// The last report.
	Report *nodev1.NodeReport
}

// Config is what a plan follows; see Defaults. What operators change while the
// cluster runs are the Settings of the map.
type Config struct {
	// A node that was heard of within that time lives, and so does a replica that answered its leader within it.
	AliveWithin time.Duration
	// A learner whose node is silent for that long is given up.
	LearnerSilence time.Duration
	// Nothing new is begun for that long after Picture.Since, so that everybody can
	// report first. What was begun goes on.
	Settle time.Duration
	// Leaders are not balanced to a node that reports for less than that, unless it has just joined.
	Seasoned time.Duration
	// Log entries that a replica may be behind its leader to become a voter or to lead.
	GapMax uint64
	// Learners that catch up at the same time in the whole cluster.
	AddsMax int
	// Groups with at most SmallBlocks are copied in a moment, so SmallAddsMax of their learners may catch up besides.
	// With a SmallAddsMax of 0 no group counts as small.
	SmallBlocks  uint64
	SmallAddsMax int
	// Leaders moved in one plan: off nodes that must not lead, and for balance.
	EvacuationsMax int
	BalanceMax     int
}

// Defaults suit nodes that report every second.
func Defaults() Config {
	return Config{
		AliveWithin:    5 * time.Second,
		LearnerSilence: time.Minute,
		Settle:         10 * time.Second,
		Seasoned:       30 * time.Second,
		GapMax:         1000,
		AddsMax:        2,
		SmallBlocks:    10_000,
		SmallAddsMax:   12,
		EvacuationsMax: 16,
		BalanceMax:     2,
	}
}

// Validate reports every fault.
func (c Config) Validate() error {
	var faults []error
	fault := func(bad bool, format string, args ...any) {
		if bad {
			faults = append(faults, fmt.Errorf(format, args...))
		}
	}
	fault(c.AliveWithin <= 0, "nodes must be allowed to be silent between two reports, not %v", c.AliveWithin)
	fault(c.LearnerSilence < 0 || c.Settle < 0 || c.Seasoned < 0, "negative waiting time")
	fault(c.AddsMax < 1, "at least 1 replica must be allowed to catch up, not %d", c.AddsMax)
	fault(c.SmallAddsMax < 0, "negative number of small replicas that catch up, %d", c.SmallAddsMax)
	fault(c.EvacuationsMax < 1, "at least 1 leader must be allowed to move in one plan, not %d", c.EvacuationsMax)
	fault(c.BalanceMax < 0, "negative number of leaders to balance, %d", c.BalanceMax)
	return errors.Join(faults...)
}

// DirectoryGroup is the group that keeps the map.
const DirectoryGroup = clusterv1.DirectoryGroup

// Factor is the number of voters wanted of a group, nodes permitting.
func Factor(s *clusterv1.Settings, group uint64) int {
	if group == DirectoryGroup {
		return s.DirectoryReplicasOrDefault()
	}
	return s.ReplicationFactorOrDefault()
}
