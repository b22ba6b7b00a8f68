package statemachine_test

import (
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
)

// A tenant's undo and a vacant index shard arrive in another group, and the shard still takes blocks there.
func TestUndoAndVacantShardAreCarried(t *testing.T) {
	for _, way := range []string{"a move", "a backup"} {
		t.Run(way, func(t *testing.T) {
			e := newExchange(t, 1, [][]span{{{tenants, 0, 0}}, {{streams, 0, 0}}}, clusterv1.MaxFormat)
			source, target := e.groups[0], e.groups[1]
			add := func(r *replica, partition int) (id string) {
				t.Helper()
				block := inPartition(partition, int(r.applied), "acme", 3)
				c := addCommand(block)
				for _, row := range r.ranges() {
					if row.GetKeyspace() == tenants {
						c.Range.Epoch = row.GetEpoch()
					}
				}
				wantStatus(t, r.apply(c), raftlogv1.Result_STATUS_OK)
				return block.Id
			}
			removeOldest := func() {
				t.Helper()
				decision := &raftlogv1.RetentionDecision{Shards: []*raftlogv1.ExpiredShard{expired(listed(t, source)[0])}}
				decision.LeaderEpoch, _ = source.leadership()
				sweep := &raftlogv1.RetentionSweep{Decision: decision, Record: retentionRecord(source).GetRevision()}
				wantStatus(t, source.sweep(sweep), raftlogv1.Result_STATUS_OK)
			}
			source.applyEntry(&raftlogv1.Entry{ProposedAt: 777, Commands: []*raftlogv1.Command{claim("a", 2)}})
			add(source, 11)
			removeOldest()
			undo := command(raftlogv1.Kind_KIND_UNDO_TENANT_RETENTION, &raftlogv1.RetentionUndo{Tenant: "acme"})
			wantStatus(t, source.apply(undo), raftlogv1.Result_STATUS_OK)
			add(source, 12)
			removeOldest()
			e.alive[add(source, 10)] = made{tenant: "acme", stream: 1} // The mover checks that this block stays visible.

			if way == "a backup" {
				target = source.restored()
			} else {
				m := &mover{}
				t.Cleanup(func() { m.end(e) })
				m.start(e, source, target, source.status().Ranges[0])
				for !m.whole {
					m.sendWhole(e)
				}
				m.finish(e)
				want(t, len(listed(t, source)), 0)
			}

			record := retentionRecord(target)
			if undos := record.GetTenantUndos(); len(undos) != 1 || undos[0].Tenant != "acme" || record.GetUndone() != 0 {
				t.Errorf("the record is %v", record)
			}
			for _, vacant := range []bool{true, false} {
				shards := listed(t, target)
				if len(shards) != 2 || shards[1].Partition != 12*index.PartitionSeconds || shards[1].Vacant != vacant {
					t.Fatalf("the index shards are %v", shards)
				}
				target.read(func(tx *kv.Tx) error {
					return statemachine.Check(t.Context(), tx, func(fault error) { t.Error(fault) })
				})
				add(target, 12)
			}
		})
	}
}
