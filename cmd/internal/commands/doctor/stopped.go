package doctor

import (
	diagnosis "github.com/skerrydb/skerry/planner/doctor"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// findStoppedGroups reports the groups that have stopped, as far as the nodes tell the router, and returns them.
// It is for when the directory does not answer.
func (d *doctor) findStoppedGroups() map[uint64]bool {
	failures := map[uint64][]*nodev1.ReplicaFailure{}
	for _, node := range d.status.GetNodes() {
		for _, replica := range node.GetReplicas() {
			if replica.GetFailure() != nil && replica.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED {
				failures[replica.GetGroupId()] = append(failures[replica.GetGroupId()], replica.GetFailure())
			}
		}
	}
	stopped := map[uint64]bool{}
	for _, group := range d.status.GetMap().GetGroups() {
		id := group.GetGroupId()
		if finding := diagnosis.GroupStopped(id, len(group.Voters()), failures[id], ""); finding != nil {
			d.find(finding)
			stopped[id] = true
		}
	}
	return stopped
}
