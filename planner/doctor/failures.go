package doctor

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// stopped returns the failure of a replica that has stopped permanently, and nil for any other replica.
func stopped(r placement.ReplicaHealth) *nodev1.ReplicaFailure {
	if r.Report.GetState() != nodev1.ReplicaState_REPLICA_STATE_FAILED {
		return nil
	}
	return r.Report.GetFailure()
}

// groupStopped reports a group that has lost its quorum to permanent failures of voters. Starting its nodes cannot restore the quorum.
func (d *diagnosis) groupStopped(g placement.GroupHealth) bool {
	var failures []*nodev1.ReplicaFailure
	for _, r := range g.Replicas {
		if failure := stopped(r); failure != nil && (r.Voter || g.MembersUnknown) {
			failures = append(failures, failure)
		}
	}
	finding := stoppedFinding(d.picture.Map, g.ID, g.Voters, failures, d.recovery())
	if finding != nil {
		d.findings = append(d.findings, finding)
	}
	return finding != nil
}

// stoppedFinding returns the finding for a group that has lost its majority because voters have stopped, or nil if a majority
// remains. The parameter recovery is the CLI command that recovers all groups without a majority, or empty if that command is
// unknown.
func stoppedFinding(m *clusterv1.RangeMap, groupID uint64, voters int, failures []*nodev1.ReplicaFailure, recovery string) *nodev1.Finding {
	if len(failures) == 0 || 2*(voters-len(failures)) > voters {
		return nil
	}
	finding := &nodev1.Finding{
		Severity: critical, Code: findingcode.GroupStopped, Subject: fmt.Sprintf("group %d", groupID),
		Cause:       fmt.Sprintf("%d of %d voters have stopped: %s", len(failures), voters, failures[0].GetError()),
		Consequence: cmp.Or(impact(m, groupID), "the group accepts no blocks and answers no queries; the other groups are not affected"),
		Command:     cmp.Or(recovery, fmt.Sprintf("skerry recover %d", groupID)),
	}
	if groupID == placement.DirectoryGroup {
		finding.Consequence = "reads and writes go on, but nothing is repaired or changed, and no node can join"
		finding.Command = "skerry recover -from HOST:PORT, with the -node.address of a node"
		if voters == 1 {
			finding.Command = "stop the server, save its data as a backup, and then restore that backup; to save it: skerry backup -data-dir DIR -to LOCATION"
		}
	}
	if failures[0].GetEntry() != 0 {
		finding.Command = "restart the nodes with a release that can apply the failed log entry; if there is no such release: " + finding.Command
	}
	return finding
}

// replicaFailure reports a replica that has stopped permanently or is damaged.
func (d *diagnosis) replicaFailure(g placement.GroupHealth, r placement.ReplicaHealth, subject string) {
	failure, whole := r.Report.GetFailure(), 0
	for _, other := range g.Replicas {
		whole += one(other.Voter && other.Alive && other.Report.GetFailure() == nil)
	}
	remedy := "nothing: the replica is replaced automatically; look at the node's disk and log for the cause"
	switch {
	case g.Voters == 1 && r.Voter:
		remedy = "this replica is the only copy: restore a backup, or stop the server and back up its other groups: " +
			"skerry backup -data-dir DIR -to LOCATION -force"
	case whole < g.Quorum:
		remedy = "the replica is replaced once a majority of the group is healthy: start the nodes that are down; if all are running, " + decommission(r.Node)
	case failure.GetRepeated():
		remedy = "an earlier replica also failed on this node, so this replica is not replaced on the same node: check the disk and the Skerry version; " +
			"or " + d.replacement(r.Node)
	}
	if stopped(r) != nil {
		d.find(critical, findingcode.ReplicaFailed, subject, failure.GetError(), "the group runs without this replica", remedy)
		return
	}
	d.find(warning, findingcode.ReplicaDamaged, subject, failure.GetError(), "reads of the corrupt data go to other replicas, or fail", remedy)
}

// findStoppedGroups reports stopped groups, based on the nodes' responses to the router. It is used when the directory is
// unavailable. The finding for a stopped group replaces the less specific finding that the group has no leader.
func (d *review) findStoppedGroups() {
	byReplica := map[uint64]*nodev1.ReplicaFailure{}
	for _, node := range d.Status.GetNodes() {
		for _, replica := range node.GetReplicas() {
			if replica.GetFailure() != nil && replica.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED {
				byReplica[replica.GetReplicaId()] = replica.GetFailure()
			}
		}
	}
	for _, group := range d.Status.GetMap().GetGroups() {
		var failures []*nodev1.ReplicaFailure
		for _, voter := range group.Voters() {
			if failure := byReplica[voter.GetReplicaId()]; failure != nil {
				failures = append(failures, failure)
			}
		}
		if finding := stoppedFinding(d.Status.GetMap(), group.GetGroupId(), len(group.Voters()), failures, ""); finding != nil {
			d.findings = slices.DeleteFunc(d.findings, func(f *nodev1.Finding) bool { return f.GetSubject() == finding.GetSubject() })
			d.find(finding)
		}
	}
}
