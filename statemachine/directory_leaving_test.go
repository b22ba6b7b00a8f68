package statemachine_test

import (
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func leave(id uint64) *raftlogv1.LeaveGroup { return &raftlogv1.LeaveGroup{GroupId: id} }

func stay(id uint64) *raftlogv1.LeaveGroup { return &raftlogv1.LeaveGroup{GroupId: id, Stays: true} }

func removeGroup(id uint64) *raftlogv1.RemoveGroup { return &raftlogv1.RemoveGroup{GroupId: id} }

// A leaving group accepts no new ranges, and can be removed once all its ranges have moved away.
func TestGroupsLeave(t *testing.T) {
	d := newDirectory(t)
	ranges := d.directory().Map.GetRanges()
	from, to := ranges[0].GetGroupId(), uint64(0)
	for _, r := range ranges {
		if r.GetGroupId() != from {
			to = r.GetGroupId()
		}
	}
	if to == 0 {
		t.Fatalf("the directory has ranges in one group only: %v", ranges)
	}
	d.run([]changeStep{
		{1, leave(99), "CONFLICT", "there is no group 99"},
		{2, leave(clusterv1.DirectoryGroup), "CONFLICT", "which cannot be removed"},
		{3, removeGroup(from), "CONFLICT", "mark it as leaving first, so that its ranges move"},
		{4, leave(from), "OK", "v"},
		{5, leave(from), "ALREADY", "v"},
		{6, removeGroup(from), "CONFLICT", "still has ranges"},
		{7, stay(from), "OK", "v"},
		{8, leave(from), "OK", "v"},
	})
	request := byte(10)
	for _, r := range ranges {
		if r.GetGroupId() != from {
			d.run([]changeStep{{request, move(r.GetRangeId(), r.GetEpoch(), from), "CONFLICT", "is leaving and cannot accept ranges"}})
			request++
			continue
		}
		result := d.change(request, move(r.GetRangeId(), r.GetEpoch(), to))
		wantStatus(t, result, raftlogv1.Result_STATUS_OK)
		operation := outcomeOf(t, result).GetOperationId()
		d.run([]changeStep{
			{request + 1, decide(operation, ""), "OK", "v"},
			{request + 2, removeGroup(from), "CONFLICT", "still"},
			{request + 3, endMove(operation), "OK", "v"},
		})
		request += 4
	}
	d.run([]changeStep{
		{request, removeGroup(from), "OK", "v"},
		{request + 1, removeGroup(from), "ALREADY", "v"},
		{request + 2, removeGroup(99), "CONFLICT", "there never was a group 99"},
	})
	for _, group := range d.directory().Map.GetGroups() {
		if group.GetGroupId() == from {
			t.Errorf("group %d is still there", from)
		}
	}
	// The last active data group cannot leave.
	for _, group := range d.directory().Map.GetGroups() {
		if id := group.GetGroupId(); id != clusterv1.DirectoryGroup && id != to {
			wantStatus(t, d.change(request+3, leave(id)), raftlogv1.Result_STATUS_OK)
			request++
		}
	}
	d.run([]changeStep{{request + 3, leave(to), "CONFLICT", "first add another with skerry groups create"}})
}
