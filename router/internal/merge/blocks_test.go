package merge

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"pgregory.net/rapid"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// The merged result holds the blocks from the latest read of each hash space point. It omits blocks that are still in an outbox although
// their transfer has been accepted.
func TestVisibleBlocksAgainstASimpleList(t *testing.T) {
	tenants := []string{"a", "ab", "b"}
	rapid.Check(t, func(t *rapid.T) {
		size := NewSize(1 << 30)
		found := &Blocks{size: size}
		type at struct {
			keyspace clusterv1.Keyspace
			point    uint64
		}
		truth := map[at][]*nodev1.EncodedBlock{}
		accepted := map[transferPair]uint64{}
		points := map[at]fanout.Span{}
		for stream := range uint32(4) {
			for _, tenant := range append([]string{""}, tenants...) {
				s := fanout.PointSpan(tenant, stream)
				points[at{s.Keyspace, s.Lo}] = s
			}
		}
		block := func(tenant string, stream uint32, transfer uint64) *nodev1.EncodedBlock {
			n := rapid.IntRange(0, 30).Draw(t, "id")
			return &nodev1.EncodedBlock{Tenant: tenant, Shard: stream, Id: numbered(n), Transfer: transfer, Block: fmt.Appendf(nil, "%s/%d/%d", tenant, stream, n)}
		}
		for round := range rapid.IntRange(1, 3).Draw(t, "rounds") {
			var spans []fanout.Span
			var again []at
			for _, key := range slices.SortedFunc(maps.Keys(points), func(a, b at) int {
				return slices.Compare([]uint64{uint64(a.keyspace), a.point}, []uint64{uint64(b.keyspace), b.point})
			}) {
				if round == 0 || rapid.Bool().Draw(t, "again") {
					again, spans = append(again, key), append(spans, points[key])
				}
			}
			found.forget(newSpanSet(spans))
			parts := make([]*nodev1.QueryBlocksResponse, 3)
			for i := range parts {
				parts[i] = &nodev1.QueryBlocksResponse{Watermarks: &nodev1.Watermarks{}}
			}
			for _, key := range again {
				truth[key] = nil
			}
			for stream := range uint32(4) {
				keyspace, point := clusterv1.BlockPoint("", stream)
				if key := (at{keyspace, point}); slices.Contains(again, key) {
					part := rapid.SampledFrom(parts).Draw(t, "part")
					for range rapid.IntRange(0, 3).Draw(t, "segments") {
						truth[key] = append(truth[key], block("", stream, 0))
					}
					for _, tenant := range tenants {
						issued := rapid.Uint64Range(1, 6).Draw(t, "issued")
						part.Watermarks.Issued = append(part.Watermarks.Issued, &nodev1.IssuedWatermark{Stream: stream, Tenant: tenant, Incarnation: 1, Issued: issued})
						for range rapid.IntRange(0, 3).Draw(t, "waiting") {
							truth[key] = append(truth[key], block(tenant, stream, rapid.Uint64Range(1, issued).Draw(t, "transfer")))
						}
					}
					part.Blocks = append(part.Blocks, truth[key]...)
				}
				for _, tenant := range tenants {
					keyspace, point := clusterv1.BlockPoint(tenant, stream)
					if key := (at{keyspace, point}); slices.Contains(again, key) {
						part := rapid.SampledFrom(parts).Draw(t, "part")
						x := rapid.Uint64Range(0, 6).Draw(t, "accepted")
						accepted[transferPair{stream, tenant}] = x
						if x > 0 {
							part.Watermarks.Accepted = append(part.Watermarks.Accepted, &nodev1.AcceptedWatermark{Stream: stream, Tenant: tenant, Incarnation: 1, Accepted: x})
						}
						for range rapid.IntRange(0, 3).Draw(t, "blocks") {
							truth[key] = append(truth[key], block(tenant, stream, 0))
						}
						part.Blocks = append(part.Blocks, truth[key]...)
					}
				}
			}
			for _, part := range parts {
				slices.SortFunc(part.Blocks, CompareBlocks)
				if err := found.Add(part); err != nil {
					t.Fatal(err)
				}
			}
		}
		var want []*nodev1.EncodedBlock
		bytes := 0
		for _, list := range truth {
			bytes += encodedSizes(list)
			for _, block := range list {
				if x := block.GetTransfer(); x == 0 || x > accepted[transferPair{block.GetShard(), block.GetTenant()}] {
					want = append(want, block)
				}
			}
		}
		if used := size.used.Load(); used != int64(bytes) {
			t.Fatalf("counted %d bytes, want %d", used, bytes)
		}
		slices.SortFunc(want, CompareBlocks)
		want = slices.CompactFunc(want, func(a, b *nodev1.EncodedBlock) bool { return CompareBlocks(a, b) == 0 })
		got, err := found.visible()
		if err != nil || !slices.EqualFunc(got, want, func(a, b *nodev1.EncodedBlock) bool {
			return CompareBlocks(a, b) == 0 && string(a.Block) == string(b.Block)
		}) {
			t.Fatalf("got %v (%v), want %v", got, err, want)
		}
	})
}
