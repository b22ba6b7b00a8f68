package doctor

import (
	"slices"

	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// findStoppedGroups reports the groups that have stopped, as far as the nodes tell the router. It is for when the directory
// does not answer. Such a finding takes the place of those that only say that the group has no leader.
func (d *doctor) findStoppedGroups() {
	byReplica := map[uint64]*nodev1.ReplicaFailure{}
	for _, node := range d.status.GetNodes() {
		for _, replica := range node.GetReplicas() {
			if replica.GetFailure() != nil && replica.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED {
				byReplica[replica.GetReplicaId()] = replica.GetFailure()
			}
		}
	}
	for _, group := range d.status.GetMap().GetGroups() {
		var failures []*nodev1.ReplicaFailure
		for _, voter := range group.Voters() {
			if failure := byReplica[voter.GetReplicaId()]; failure != nil {
				failures = append(failures, failure)
			}
		}
		if finding := diagnosis.GroupStopped(group.GetGroupId(), len(group.Voters()), failures, ""); finding != nil {
			d.findings = slices.DeleteFunc(d.findings, func(f *nodev1.Finding) bool { return f.GetSubject() == finding.GetSubject() })
			d.find(finding)
		}
	}
}
