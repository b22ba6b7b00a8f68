package points

import (
	"math/bits"
	"slices"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// A lookup must not scan all pieces, because a query looks up thousands of tenants among thousands of spans. To count the pieces
// that a lookup reads, the test changes each piece in turn and checks whether the result changes.
func TestFewPiecesAreLookedAt(t *testing.T) {
	const count, size = 4096, 1 << 40
	var spans []*clusterv1.RangeRef
	for i := range uint64(count) {
		for _, keyspace := range []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM} {
			spans = append(spans, &clusterv1.RangeRef{Keyspace: keyspace, Lo: i * size, Hi: i*size + size/2})
		}
	}
	set := Of(spans)
	for _, keyspace := range []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM} {
		pieces := set.of(keyspace)
		if len(pieces) != count {
			t.Fatalf("%d pieces of %d spans", len(pieces), count)
		}
		for _, gap := range []uint64{0, 1, count / 3, count - 1} {
			point := gap*size + size/2
			if set.Has(keyspace, point) {
				t.Fatalf("a point behind span %d is in the set", gap)
			}
			looks := 0
			for i, piece := range slices.Clone(pieces) {
				pieces[i].first, pieces[i].last = point, point
				if set.Has(keyspace, point) {
					looks++
				}
				pieces[i] = piece
			}
			if most := bits.Len(count) + 1; looks == 0 || looks > most {
				t.Errorf("%d of %d pieces were looked at, at most %d are expected", looks, count, most)
			}
		}
	}
}
