package doctor

import (
	"slices"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file keeps a report that is still to come apart from a fault (invariant doubt-is-no-finding). Each node reports
// once a second, so after any change the reports disagree with the map, and with each other:
//
//	0.0 s  the map gets group 6, on nodes a, b and c   no report has a replica of it
//	0.4 s  a and b report                              "not started yet", "not initialized yet"
//	0.9 s  b reports that c leads                      c's report is older, and only a leader reports the members
//	1.3 s  c reports                                   complete
//
// Such a gap gets as much time as a node's silence does. A silent node, a failed replica, a full disk, and a group in
// which no voter knows a leader are observations, and get none.

// Doubts holds the time at which each open gap in the reports was first seen: at most one for each group and replica.
type Doubts map[gap]planner.Time

// gap names a replica that has not reported its state, or with replica 0 the leader of a group.
type gap struct{ group, replica uint64 }

// Diagnose returns the findings about a cluster, sorted by severity (highest first), then by code and subject, and the Doubts for
// the next call. It reports a gap only once it has lasted. Of the directory's operations, it ignores those that are finished.
func (before Doubts) Diagnose(p placement.Picture, operations []*clusterv1.Operation, c placement.Config) ([]*nodev1.Finding, Doubts) {
	d := &diagnosis{picture: p, c: c, before: before, doubts: Doubts{}}
	return d.diagnose(operations), d.doubts
}

// doubt notes an open gap, and reports whether it is too young to be a finding.
func (d *diagnosis) doubt(about gap) bool {
	if d.doubts == nil {
		return false
	}
	since, known := d.before[about]
	if !known {
		since = d.picture.Now
	}
	d.doubts[about] = since
	return d.picture.Now.Sub(since) < d.c.AliveWithin
}

// starting reports whether a replica on a live node is in doubt, because it is just being started or stopped.
func (d *diagnosis) starting(g placement.GroupHealth, r placement.ReplicaHealth) bool {
	open := r.Alive && (r.Report.GetError() != "" || r.Report.GetAppliedIndex() == 0)
	if r.Report.GetState() == nodev1.ReplicaState_REPLICA_STATE_UNSPECIFIED { // It is not reported, or not started yet.
		open = slices.ContainsFunc(d.Nodes, func(n placement.NodeHealth) bool { return n.ID == r.Node && n.Alive })
	}
	return open && r.Report.GetFailure() == nil && d.doubt(gap{g.ID, r.ID})
}

// countStarting counts the voters in doubt as alive, for all findings and remedies.
func (d *diagnosis) countStarting() {
	for i, g := range d.Groups {
		d.Groups[i].Alive += countFunc(g.Replicas, func(r placement.ReplicaHealth) bool { return r.Voter && !r.Alive && d.starting(g, r) })
	}
}

// Joining reports whether a node has joined so recently that its first report is still to come.
func Joining(p placement.Picture, c placement.Config, node *clusterv1.Node) bool {
	_, heard := p.Nodes[node.GetNodeId()]
	return !heard && p.Now.Sub(planner.Time(node.GetJoinedAt())).Abs() <= c.AliveWithin
}

// Joining reports whether the directory's leader still awaits the first report of a node that has no replicas. The
// node may be missing from the state, because the calls of a survey see different versions of the map.
func (s Survey) Joining(id string) bool {
	live := s.liveness(id)
	holds := func(g *clusterv1.Group) bool {
		return slices.ContainsFunc(g.GetReplicas(), func(r *clusterv1.Replica) bool { return r.GetNodeId() == id })
	}
	return len(s.State.GetNodes()) > 0 && (live == nil || live.GetUnheard()) && !slices.ContainsFunc(s.Status.GetMap().GetGroups(), holds)
}
