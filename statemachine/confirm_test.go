package statemachine_test

import (
	"maps"
	"slices"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/storage/kv"
)

// heldNames returns the names of the group's tombstones, sorted.
func (r *replica) heldNames() (names []string) {
	r.lookup(statemachine.Inspect{Fn: func(v statemachine.View) error {
		return v.Tombstones.All(func(t *raftlogv1.Tombstone) bool {
			names = append(names, t.GetName())
			return true
		})
	}})
	return names
}

// A tombstone is kept after its job has completed only if two conditions hold. First, its objects are older than a tenant's deletion. Second,
// the compaction decision has data format 8 and asks for a confirmation that the objects are gone. Such a confirmation drops a
// tombstone only if a worker has already reported the tombstone as done. From data format 13 on, a folder's last tombstone is kept too.
func TestTombstonesAwaitConfirmation(t *testing.T) {
	before, after := []string{inPartition(10, 1, "", 0).Id}, []string{inPartition(12, 1, "", 0).Id}
	all := map[string]*raftlogv1.Tombstone{
		"blocks":           {Tenant: "acme", Level: 1, Blocks: before},
		"partition":        {Tenant: "acme", Partition: partition(10)},
		"segments":         {Blocks: before},
		"later blocks":     {Tenant: "acme", Level: 1, Blocks: after},
		"later segments":   {Blocks: after},
		"open partition":   {Tenant: "acme", Partition: partition(11)},
		"other tenant":     {Tenant: "other", Level: 1, Blocks: before},
		"shared partition": {Partition: partition(10)},
	}
	for _, test := range []struct {
		format uint32
		awaits bool
		kept   []string
	}{
		{clusterv1.MaxFormat, true, []string{"blocks", "open partition", "partition", "segments", "shared partition"}},
		{clusterv1.TwelfthFormat, true, []string{"blocks", "partition", "segments"}},
		{clusterv1.EighthFormat, true, []string{"blocks", "partition", "segments"}},
		{clusterv1.MaxFormat, false, nil},
		{clusterv1.SeventhFormat, true, nil},
	} {
		r := claimed(t, test.format).swept()
		confirm := &raftlogv1.ConfirmDeletions{}
		job := &raftlogv1.CompactionJob{Name: "cleanup", Tombstones: slices.Sorted(maps.Keys(all))}
		for _, name := range job.Tombstones {
			all[name].Name = name
			imported(t, r, all[name])
			confirm.Gone = append(confirm.Gone, &raftlogv1.GoneObjects{Tombstone: name, Blocks: all[name].Blocks})
		}
		r.deleteTenant("acme", 11*partitionMillis+100)
		wantStatus(t, r.apply(command(raftlogv1.Kind_KIND_CONFIRM_DELETIONS, confirm)), raftlogv1.Result_STATUS_OK)
		want(t, r.heldNames(), job.Tombstones)

		_, token := r.leadership()
		r.decide(&raftlogv1.CompactionDecision{Create: []*raftlogv1.CompactionJob{job}}, raftlogv1.Result_STATUS_OK)
		lease := &raftlogv1.JobLease{Job: &raftlogv1.JobRef{Name: job.Name, Revision: r.applied}, Token: token + 1}
		r.decide(&raftlogv1.CompactionDecision{Assign: []*raftlogv1.JobLease{lease}}, raftlogv1.Result_STATUS_OK)
		done := &raftlogv1.JobCompletion{Job: &raftlogv1.JobRef{Name: job.Name, Revision: r.applied}, Token: token + 1}
		r.decide(&raftlogv1.CompactionDecision{Complete: []*raftlogv1.JobCompletion{done}, AwaitConfirmation: test.awaits}, raftlogv1.Result_STATUS_OK)
		want(t, r.heldNames(), test.kept)

		wantStatus(t, r.apply(command(raftlogv1.Kind_KIND_CONFIRM_DELETIONS, confirm)), raftlogv1.Result_STATUS_OK)
		want(t, len(r.heldNames()), 0)
		r.read(func(tx *kv.Tx) error {
			return statemachine.Check(t.Context(), tx, func(fault error) { t.Error(fault) })
		})
	}
}
