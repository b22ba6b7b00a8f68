package statemachine_test

import (
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
)

func (r *replica) strays(after string, most int) (names []string) {
	r.t.Helper()
	found, err := r.machine.Lookup(statemachine.ReadStrays{After: after, Max: most})
	if err != nil {
		r.t.Fatal(err)
	}
	for _, t := range found.([]*raftlogv1.Tombstone) {
		names = append(names, t.GetName())
	}
	return names
}

// strayed returns the log of a group that owns only streams. The group drops its "strays", which here are the tombstones of tenants
// for which tombstones.MadeAnywhere is true. It keeps all other tombstones.
func strayed(t *testing.T, formats ...uint32) []*raftlogv1.Entry {
	r := emptyGroup(t, 2)
	r.formats = formats
	var items []*raftlogv1.Saved
	forget := &raftlogv1.ForgetStrays{Names: []string{"late unknown"}}
	for i, one := range [][2]string{
		{"deleted by 1", "acme"}, {"deleted by 2", ""}, {"late 1", "acme"}, {"late 2 (moved 7)", "acme"}, {"late 3", "acme"}, {"of-a-job", "acme"},
	} {
		tombstone := &raftlogv1.Tombstone{Name: one[0], Tenant: one[1], Blocks: []string{inPartition(1, i, one[1], 1).Id}}
		items = append(items, &raftlogv1.Saved{Keyspace: streams, Tenant: []byte(one[1]), Item: &raftlogv1.Saved_Tombstone{Tombstone: tombstone}})
		forget.Names = append(forget.Names, one[0])
	}
	wantStatus(t, r.apply(restoreCommand(0, items, nil)), raftlogv1.Result_STATUS_OK)
	want(t, r.status().Strays, true)
	end := &raftlogv1.RestoreEnd{Ranges: []*clusterv1.Range{{RangeId: 1, Keyspace: streams, GroupId: r.status().GroupID, Epoch: 1}}}
	wantStatus(t, r.apply(restoreCommand(len(items), nil, end)), raftlogv1.Result_STATUS_OK)
	want(t, r.strays("", 2), []string{"deleted by 1", "late 1"})
	want(t, r.strays("late 1", 2), []string{"late 3"})
	for range 2 {
		wantStatus(t, r.apply(command(raftlogv1.Kind_KIND_FORGET_STRAYS, forget)), raftlogv1.Result_STATUS_OK)
		want(t, len(r.strays("", 9)), 0)
		want(t, len(lines(stored(t, r), "tombstone ")), 3)
	}
	return r.recorded
}

func TestOnlyStraysAreForgotten(t *testing.T) { strayed(t) }
