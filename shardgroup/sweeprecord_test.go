package shardgroup_test

import (
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/storage/objects"
)

// wantCause checks what the bucket's records say about a block whose object is as old as its data.
func (s *single) wantCause(when string, block *metastorev1.BlockMeta, want removed.Cause) {
	s.t.Helper()
	var facts removed.Facts
	s.check(facts.ReadRecords(s.t.Context(), s.bucket, true))
	if got := facts.Judge(block, time.UnixMilli(block.MaxTime)).Whole(block); got != want {
		s.t.Errorf("%s the cause of %s is %d, want %d", when, block.TenantName(), got, want)
	}
}

// takeRecords deletes the groups' records, and returns their number.
func (s *single) takeRecords() (taken int) {
	for entry, err := range s.bucket.List(s.t.Context(), objects.ListOptions{Prefix: removed.Prefix, Delimited: true}) {
		s.check(err)
		s.check(s.bucket.Delete(s.t.Context(), entry.Name))
		taken++
	}
	return taken
}

func TestRecordFollowsRetention(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		old := blockTime.AddDate(0, 0, -40)
		indexed, orphan := servicesBlock("anna", old, "cart"), servicesBlock("bert", old, "cart")
		s.passes(2)
		s.wantCause("after a pass", orphan, removed.Expired)
		s.wantCause("within the period", servicesBlock("bert", blockTime.AddDate(0, 0, -29), "cart"), removed.Kept)

		s.add(indexed)
		s.passes(2)
		s.wantCause("while an approval is pending", indexed, removed.Kept)
		approveAsked(t, s.Node)
		s.passes(2)
		s.wantCause("after its removal", indexed, removed.Swept)

		undo := &nodev1.UndoRetentionRequest{
			GroupId: dataGroup, Since: time.Now().Add(-time.Hour).UnixNano(), Tenant: "anna",
		}
		_, err := s.Service().UndoRetention(t.Context(), undo)
		s.check(err)
		s.wantCause("after an undo", indexed, removed.Kept)
		s.passes(2)
		s.wantCause("after the next pass", indexed, removed.Kept)
		s.wantCause("beside another tenant's undo", orphan, removed.Expired)

		s.takeRecords()
		if s.passes(2); s.takeRecords() > 0 {
			t.Error("a record is written although nothing has changed")
		}
	})
}

func TestRecordHasEachPeriodAndOnlyTombstonesOfRetention(t *testing.T) {
	periods := retention.Periods{
		Default: 31 * 24 * time.Hour, Overrides: map[string]time.Duration{"long": 90 * 24 * time.Hour},
		Doubts: map[string]string{"doubted": "its limit is invalid"},
	}
	onSingle(t, func(t *testing.T, s *single) {
		byOperator, byRetention := servicesBlock("anna", blockTime, "cart"), servicesBlock("bert", blockTime, "cart")
		for block, expired := range map[*metastorev1.BlockMeta]bool{byOperator: false, byRetention: true} {
			named := &metastorev1.BlockTombstones{
				Name: block.TenantName(), Tenant: block.TenantName(), Shard: block.Shard, CompactionLevel: 3,
				Blocks: []string{block.Id},
			}
			_, err := s.Service().ImportTombstones(t.Context(), &nodev1.ImportTombstonesRequest{
				GroupId: dataGroup, Range: s.whole(clusterv1.Keyspace_KEYSPACE_TENANT)[0], Expired: expired,
				Tombstones: []*metastorev1.Tombstones{{Blocks: named}},
			})
			s.check(err)
		}
		s.passes(2)
		s.wantCause("with another tombstone", byOperator, removed.Kept)
		s.wantCause("with a tombstone of retention", byRetention, removed.Swept)
		for tenant, want := range map[string]removed.Cause{
			"long": removed.Kept, "doubted": removed.Kept, "other": removed.Expired,
		} {
			s.wantCause("after 40 days", servicesBlock(tenant, blockTime.AddDate(0, 0, -40), "cart"), want)
		}
	}, func(o *shardgroup.Options) { o.Periods = func() (retention.Periods, error) { return periods, nil } })
}
