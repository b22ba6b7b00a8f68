package statemachine_test

import (
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// A job can carry tombstones that belong to any range. If the job moves to another group and its tombstones stay behind, they must
// wait for another job. Otherwise their objects would never be deleted.
func TestTombstonesStayWhenTheirJobMoves(t *testing.T) {
	e := newExchange(t, 1, layouts["two groups"])
	source := e.groups[0]
	tenant := ""
	for _, name := range exchanged {
		if to, _ := e.owner(tenants, clusterv1.TenantPoint(name, 1)); to == 0 {
			tenant = name
		}
	}
	gone := e.block(tenant, 1, 1, e.clock).Id
	held := command(raftlogv1.Kind_KIND_IMPORT_TOMBSTONES, &raftlogv1.ImportTombstones{Tombstones: []*raftlogv1.Tombstone{
		{Name: "held", Tenant: tenant, Shard: 1, Blocks: []string{gone}},
	}})
	_, held.Range = e.owner(tenants, clusterv1.TenantPoint(tenant, 1))
	wantStatus(t, source.apply(held), raftlogv1.Result_STATUS_OK)

	e.add(1)
	id := e.segments[1][0].Id
	source.decide(&raftlogv1.CompactionDecision{Create: []*raftlogv1.CompactionJob{
		{Name: metastorev1.JobName([]string{id}, "", 1, 0), Shard: 1, Sources: []string{id}, Tombstones: []string{"held"}},
	}}, raftlogv1.Result_STATUS_OK)

	m := &mover{}
	t.Cleanup(func() { m.end(e) })
	for _, row := range source.status().Ranges {
		if row.Keyspace == streams {
			m.start(e, source, e.groups[1], row)
		}
	}
	for !m.whole {
		m.sendWhole(e)
	}
	m.finish(e)
	if left := source.tombstones()[gone]; left == nil || left.Job != "" {
		t.Errorf("the tombstone whose job moved: %v, want one that waits", left)
	}
}

// Streams create tombstones for tenants of other groups. The objects of these tombstones must still be deleted while one of the
// group's ranges is moving, because a paused move can last for days.
func TestTombstonesOfOthersGoWhileRangesMove(t *testing.T) {
	e := newExchange(t, 1, layouts["two groups"])
	source, tenant := e.groups[0], ""
	for _, name := range exchanged {
		if to, _ := e.owner(tenants, clusterv1.TenantPoint(name, 1)); to == 1 {
			tenant = name
		}
	}
	e.add(1)
	completion := source.startJob(e.segments[1])
	late := e.block(tenant, 1, 1, e.clock)
	_, ref := e.owner(streams, clusterv1.StreamPoint(1))
	deletion := command(raftlogv1.Kind_KIND_DELETE_TENANT, &raftlogv1.DeleteTenant{Tenant: tenant, Until: e.clock})
	deletion.Range = ref
	wantStatus(t, source.apply(deletion), raftlogv1.Result_STATUS_OK)
	source.completeJob(completion, []*metastorev1.BlockMeta{late})
	left := source.tombstones()[late.Id]
	if left == nil {
		t.Fatal("the deleted tenant's block has no tombstone")
	}

	m := &mover{}
	t.Cleanup(func() { m.end(e) })
	m.start(e, source, e.groups[1], source.status().Ranges[0])
	epoch, token := source.leadership()
	source.decide(&raftlogv1.CompactionDecision{LeaderEpoch: epoch, LastToken: token, Create: []*raftlogv1.CompactionJob{
		{Name: "cleanup", Tenant: tenant, Shard: 1, Level: 1, Tombstones: []string{left.Name}},
	}}, raftlogv1.Result_STATUS_OK)
}
