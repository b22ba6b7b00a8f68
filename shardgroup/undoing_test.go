package shardgroup_test

import (
	"testing"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestUndoTakesOnlyLaterRemovals(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		expire := func(tenant string) {
			t.Helper()
			block := servicesBlock(tenant, blockTime.AddDate(0, 0, -40), "cart")
			s.add(block)
			approveAsked(t, s.Node)
			s.passes(2)
			if s.lists(block) {
				t.Fatalf("the block of %s has not expired", tenant)
			}
		}
		expire("anna")
		since := time.Now()
		expire("bert")
		for _, dryRun := range []bool{true, false} {
			response, err := s.Service().UndoRetention(t.Context(), &nodev1.UndoRetentionRequest{
				GroupId: dataGroup, Since: since.UnixNano(), DryRun: dryRun,
			})
			s.check(err)
			left := tombstones(t, s.Node)
			if outcome := response.GetOutcome(); outcome.GetIndexShards() != 1 || outcome.GetOldest() == 0 || (len(left) == 2) != dryRun {
				t.Fatalf("dry run: %v; the outcome is %v, and the tombstones are %v", dryRun, outcome, left)
			}
		}
		if left := tombstones(t, s.Node); len(left) != 1 || left[0].GetTombstone().GetShard().GetTenant() != "anna" {
			t.Errorf("the tombstones are %v, want that of anna", left)
		}
	})
}
