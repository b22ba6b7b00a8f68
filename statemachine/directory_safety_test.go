package statemachine_test

import (
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// safeguards applies valid and invalid changes of data format 6 (backups, recovery, comparisons), and returns the directory's
// log.
func safeguards(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	recovery := func(group uint64, node string) *raftlogv1.RecoverGroups {
		return &raftlogv1.RecoverGroups{
			Restoration: &clusterv1.Restoration{BackupId: "x", GroupIds: []uint64{group}},
			Successors:  []*raftlogv1.CreateGroup{{NodeIds: []string{node}}}, LostNodes: []string{"c"},
		}
	}
	loaded := &clusterv1.Restoration{BackupId: "x", State: clusterv1.Restoration_STATE_LOADED}
	done := &clusterv1.Restoration{BackupId: "x", State: clusterv1.Restoration_STATE_DONE}
	compared := func(group, index uint64) *raftlogv1.RecordComparison {
		return &raftlogv1.RecordComparison{GroupId: group, Comparison: &clusterv1.Comparison{Index: index}}
	}
	d := newDirectoryWith(t, formats[0])
	d.run([]changeStep{
		{0, &clusterv1.BackupRecord{}, "INVALID", "an id or an error"},
		{0, &clusterv1.BackupRecord{Id: "x", TakenAt: 5}, "OK", "v"},
		{0, &clusterv1.BackupRecord{Error: "away"}, "OK", "v"},
		{0, &clusterv1.BackupRecord{Error: "away"}, "ALREADY", "v"},
		{0, compared(9, 5), "CONFLICT", "no group 9"},
		{0, compared(3, 5), "OK", "v"},
		{0, compared(3, 4), "ALREADY", "v"},
		// Group 2 splits one range, moves one away, and receives one.
		{1, split(1, 1, 100), "OK", "op1"},
		{2, move(3, 1, 3), "OK", "op2"},
		{3, move(2, 1, 2), "OK", "op3"},
		{0, decide(3, ""), "OK", "op3"},
		{0, loaded, "CONFLICT", "no record of a restore"},
		{0, &raftlogv1.RecoverGroups{}, "INVALID", "needs a backup id"},
		{0, recovery(1, "a"), "CONFLICT", "no data group 1"},
		{0, recovery(2, "c"), "INVALID", "not lost"},
		{0, recovery(2, "z"), "CONFLICT", "no node"},
		{0, recovery(2, "a"), "OK", "v"},
		{0, recovery(2, "a"), "ALREADY", "v"},
		{0, finish(1, ""), "CONFLICT", "FAILED"},
		{0, decide(2, ""), "CONFLICT", "has a different outcome"},
		{0, endMove(2), "OK", "op2"},
		{0, endMove(3), "OK", "op3"},
		{4, split(1, 4, 100), "CONFLICT", "being restored"},
		{0, done, "CONFLICT", "before the backup is fully loaded"},
		{0, loaded, "OK", "v"},
		{0, done, "OK", "v"},
		{0, loaded, "ALREADY", "v"},
	})
	ask := command(raftlogv1.Kind_KIND_CHANGE_DIRECTORY, &raftlogv1.DirectoryChange{Change: &raftlogv1.DirectoryChange_AskComparisons{AskComparisons: 1}})
	wantStatus(t, d.apply(ask), raftlogv1.Result_STATUS_ALREADY) // the restore has already requested these comparisons
	m := d.directory().Map
	for _, r := range m.GetRanges() {
		if r.GetGroupId() != 4 || r.GetEpoch() != 4 || r.GetOperationId() != 0 {
			t.Errorf("range %v, want it free in group 4, at epoch 4", r)
		}
	}
	if m.GetCluster().GetBackup().GetTakenAt() != 5 || !m.GetNodes()[2].Gone() || len(m.GetGroups()) != 3 {
		t.Errorf("the directory has %v", m)
	}
	return d.recorded
}

func TestGroupsAreRecovered(t *testing.T) {
	safeguards(t, newest...)
	newDirectoryWith(t, clusterv1.FifthFormat).run([]changeStep{
		{0, &clusterv1.BackupRecord{Id: "x"}, "CONFLICT", "needs data format 6"},
		{0, &raftlogv1.RecoverGroups{}, "CONFLICT", "needs data format 6"},
	})
}

// The cluster's first map lists the clusters that it has superseded. That list survives directory changes, and reaches routers in a
// map delta.
func TestPredecessorsAreKept(t *testing.T) {
	first := newDirectory(t).directory().Map
	if !first.GetCluster().Supersede(&clusterv1.Cluster{ClusterId: "old", Predecessors: []string{"older"}}) {
		t.Fatal("a cluster of format 8 cannot supersede another one")
	}
	d := newDirectoryOf(t, first)
	d.run([]changeStep{{0, &clusterv1.BackupRecord{Id: "x", TakenAt: 5}, "OK", "v"}})
	m, err := clusterv1.Apply(first, clusterv1.Diff(first, d.directory().Map))
	if err != nil || !m.GetCluster().Supersedes("old") || !m.GetCluster().Supersedes("older") {
		t.Errorf("the cluster record is %v: %v", m.GetCluster(), err)
	}
}

func TestAnOpenRestoreRecordsAPause(t *testing.T) {
	for format, status := range map[uint32]string{clusterv1.NinthFormat: "ALREADY", clusterv1.TenthFormat: "OK"} {
		pause, resume := &clusterv1.Restoration{BackupId: "x", Paused: true}, &clusterv1.Restoration{BackupId: "x"}
		newDirectoryWith(t, format).run([]changeStep{
			{0, &raftlogv1.RecoverGroups{
				Restoration: &clusterv1.Restoration{BackupId: "x", GroupIds: []uint64{2}}, Successors: []*raftlogv1.CreateGroup{{NodeIds: []string{"a"}}},
			}, "OK", "v"},
			{0, pause, status, "v"},
			{0, &clusterv1.Restoration{BackupId: "x", State: clusterv1.Restoration_STATE_LOADED}, "OK", "v"},
			{0, pause, "ALREADY", "v"},
			{0, resume, status, "v"},
			{0, &clusterv1.Restoration{BackupId: "x", State: clusterv1.Restoration_STATE_DONE}, "OK", "v"},
			{0, pause, "ALREADY", "v"},
		})
	}
}

func TestMarkersAreKeptOutsideTheMap(t *testing.T) {
	add := func(number, id uint64) *raftlogv1.AddMarker {
		return &raftlogv1.AddMarker{Marker: &clusterv1.Marker{Number: number, Id: id}}
	}
	wantStatus(t, newDirectoryWith(t, clusterv1.EleventhFormat).change(1, add(1, 1)), raftlogv1.Result_STATUS_CONFLICT)
	d := newDirectory(t)
	wantStatus(t, d.change(1, add(1, 0)), raftlogv1.Result_STATUS_INVALID)
	for n := range uint64(20) {
		wantStatus(t, d.change(byte(2+n), add(1+n, 101+n)), raftlogv1.Result_STATUS_OK)
	}
	wantStatus(t, d.change(30, add(20, 120)), raftlogv1.Result_STATUS_ALREADY)
	wantStatus(t, d.change(31, add(19, 7)), raftlogv1.Result_STATUS_CONFLICT)
	markers := d.lookup(statemachine.ReadMarkers{}).(*clusterv1.Markers)
	if len(markers.GetMarkers()) != 8 || markers.Newest().GetId() != 120 || d.directory().Map.GetCluster().GetMapVersion() != 1 {
		t.Errorf("the markers are %v, and the cluster is %v", markers, d.directory().Map.GetCluster())
	}
}
