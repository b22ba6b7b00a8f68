// Package rebalance decides which parts of the hash spaces go to which groups, and when.
//
//	nodes ─► groups to create or remove ─┐
//	samples ─► atoms ────────────────────┴─► streams: how many groups, then even ─► tenants: even ─► Plan
//	Pilot: has the imbalance lasted? ─► the directory's record ─► new groups, splits, moves, merges, removals
//
// It has no clock and does no I/O. Nodes use it through package placement, which judges the groups for it.
package rebalance

import (
	"slices"

	"github.com/skerrydb/skerry/planner"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	tenants = clusterv1.Keyspace_KEYSPACE_TENANT
	streams = clusterv1.Keyspace_KEYSPACE_STREAM
)

// Cluster is the directory and the health of groups, at one moment. Nothing in it is changed.
type Cluster struct {
	Map        *clusterv1.RangeMap
	Operations []*clusterv1.Operation
	// The last one; nil for none.
	Rebalance *clusterv1.Rebalance
	Now       planner.Time
	// All groups of data.
	Groups map[uint64]Group
	// Bytes of ranges that a node can take. One that is missing has not told.
	Room map[string]uint64
	// Replicas catch up, or groups are removed: that comes first.
	Busy bool
	// Capacity is the number of groups that suits the nodes.
	Capacity clusterv1.Capacity
	// NewGroup is where the next group would be created.
	NewGroup NewGroup
}

// NewGroup holds the nodes for a new group without streams, and for one with streams. Both are empty if the group would
// have fewer voters than the others.
type NewGroup struct{ Nodes, StreamNodes []string }

// Group is a group of data, judged.
type Group struct {
	// Why it neither gives nor takes, and why it only gives; empty if it does.
	Unfit, Closed string
	// It is being removed.
	Leaving bool
	// Those with a replica, and the one that leads; empty for none.
	Nodes  []string
	Leader string
}

// Refusal says why the group takes no range; empty if it does.
func (g Group) Refusal() string {
	if g.Unfit != "" {
		return g.Unfit
	}
	return g.Closed
}

// Survey is what all nodes measured: calls where they were taken, the size of each range once. Samples name points
// and no groups, so they hold wherever ranges have moved.
type Survey struct {
	Samples []*nodev1.LoadSample
	// Groups whose size nobody could tell.
	Missing []uint64
}

func (c Cluster) settings() *clusterv1.Settings { return c.Map.GetCluster().GetSettings() }

func (c Cluster) automatic() bool {
	return c.settings().GetRebalance() == clusterv1.RebalanceMode_REBALANCE_MODE_AUTO && clusterv1.CanRebalance(c.Map.GetCluster().FormatOrFirst()) == nil
}

// ranges returns those that share a point with a span, in order.
func (c Cluster) ranges(span *clusterv1.RangeRef) (found []*clusterv1.Range) {
	for _, r := range c.Map.GetRanges() {
		if r.Overlaps(span) {
			found = append(found, r)
		}
	}
	return found
}

// operation returns the one that a range is in; nil for none.
func (c Cluster) operation(r *clusterv1.Range) *clusterv1.Operation {
	if i := slices.IndexFunc(c.Operations, func(op *clusterv1.Operation) bool { return op.GetOperationId() == r.GetOperationId() }); i >= 0 {
		return c.Operations[i]
	}
	return nil
}

// copies tells whether an operation is a move that is not decided.
func copies(op *clusterv1.Operation) bool {
	return op.GetKind() == clusterv1.Operation_KIND_MOVE && op.GetState() == clusterv1.Operation_STATE_RUNNING
}

// cramped returns a node of a group that has no room for so many bytes; empty if all have.
func cramped(room map[string]uint64, g Group, bytes uint64) string {
	for _, node := range g.Nodes {
		if free, known := room[node]; known && free < bytes {
			return node
		}
	}
	return ""
}
