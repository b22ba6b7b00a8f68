package shardgroup_test

import (
	"testing"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// After a takeover, the node names each object in turn whose tenant, shard and time the index lacks.
func TestGapsAreOnlyDataThatTheIndexLacks(t *testing.T) {
	onSingle(t, func(t *testing.T, s *single) {
		inShard := func(shard uint32, block *metastorev1.BlockMeta) *metastorev1.BlockMeta {
			block.Shard = shard
			return block
		}
		indexed := servicesBlock("anna", blockTime, "cart")
		segment := testBlock(5, "", singleShard, 0, "carl")
		s.add(indexed, segment)
		for _, harmless := range []*metastorev1.BlockMeta{
			indexed, segment,
			testBlock(0, "", singleShard, 0, "deleted", "anna"), // a source of the indexed block
			servicesBlock("anna", blockTime.AddDate(0, 0, -40), "expired"),
		} {
			s.store(harmless)
		}
		s.check(s.bucket.Put(t.Context(), s.store(servicesBlock("damaged", blockTime, "cart")), []byte("no footer")))
		lacking := []*metastorev1.BlockMeta{ // in the order of their names
			servicesBlock("anna", blockTime.Add(-time.Hour), "cart"),
			servicesBlock("anna", blockTime.Add(time.Hour), "cart"),
			servicesBlock("bert", blockTime, "cart"),
			inShard(singleShard+1, servicesBlock("anna", blockTime, "cart")),
			testBlock(9, "", singleShard, 0, "dora"),
		}
		var names []string
		for _, block := range lacking {
			names = append(names, s.store(block))
		}
		s.setOwner(s.ClusterID(), `, "check_before": "2200-01-01T00:00:00Z"`) // Files have the real time.
		for i, block := range lacking {
			s.passes(1)
			if s.Gap() != names[i] {
				t.Fatalf("the gap is %q, want %q", s.Gap(), names[i])
			}
			s.add(block)
		}
		s.passes(1)
		s.store(testBlock(10, "", singleShard, 0, "late")) // A finished comparison is not repeated.
		s.passes(2)
		if s.Gap() != "" {
			t.Errorf("the gap is %q, want none", s.Gap())
		}
	})
}
