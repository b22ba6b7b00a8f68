package shardgroup_test

import (
	"slices"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// A block expires, its tenant is deleted, and the retention is undone. The block's object must still be deleted.
func TestUndoKeepsNoObjectOfADeletedTenant(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		clock := newClock(blockTime.Add(time.Second))
		node := cl.start("a", func(o *shardgroup.Options) {
			o.Found, o.Join, o.Groups, o.Now = true, nil, 1, clock.now
			o.RetentionInterval, o.Retention = 10*time.Millisecond, retention.Defaults()
			o.Retention.Periods.Default = time.Hour
		})
		wait.For(t, "the leader's claim", func() bool { return node.LeaderEpoch(dataGroup) > 0 })
		m, block := rangeMap(t, node), testBlock(1, "anna", 1, 3)
		add(t, node, m, block)
		clock.advance(20 * time.Hour)
		wait.For(t, "retention", func() bool {
			approveAsked(t, node)
			return len(tombstones(t, node)) == 1
		})
		r := m.Lookup(clusterv1.BlockPoint("anna", 1))
		if _, err := node.Service().DeleteTenant(t.Context(), &nodev1.DeleteTenantRequest{
			GroupId: dataGroup, Tenant: "anna", Until: uint64(clock.now().UnixMilli()),
			Ranges: []*clusterv1.RangeRef{{Keyspace: r.GetKeyspace(), Lo: r.GetLo(), Hi: r.GetHi(), Epoch: r.GetEpoch()}},
		}); err != nil {
			t.Fatal(err)
		}
		addAgain := func() bool {
			request := addRequest(t, m, block)
			request.FromClient = false // An undo's adds do not count as those of writers.
			response, err := node.Service().AddBlock(t.Context(), request)
			if err != nil {
				t.Fatal(err)
			}
			return response.GetAdded()
		}
		if addAgain() || len(tombstones(t, node)) != 1 {
			t.Fatalf("without an undo the add has changed something: %v", tombstones(t, node))
		}
		if _, err := node.Service().UndoRetention(t.Context(), &nodev1.UndoRetentionRequest{GroupId: dataGroup}); err != nil {
			t.Fatal(err)
		}
		added, held := addAgain(), tombstones(t, node)
		if added || len(held) != 1 || !slices.Equal(held[0].GetTombstone().GetBlocks().GetBlocks(), []string{block.GetId()}) {
			t.Errorf("added: %v, tombstones: %v; want only a tombstone of the block", added, held)
		}
	})
}
