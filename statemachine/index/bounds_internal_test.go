package index

import (
	"fmt"
	"testing"

	"github.com/oklog/ulid/v2"
	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine/internal/points"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
)

// EachTenantBounds reads a shared segment shard only once for all tenants, and later queries read it again only if it has changed.
func TestSegmentsAreReadOnceForManyTenants(t *testing.T) {
	db, cache := kvtest.DB(t, 1), NewCache(1<<20).Group()
	block := &metastorev1.BlockMeta{Shard: 1, MinTime: 1, MaxTime: 2, StringTable: []string{""}}
	for i := range 3 {
		block.StringTable = append(block.StringTable, fmt.Sprint("tenant-", i))
		block.Datasets = append(block.Datasets, &metastorev1.Dataset{Tenant: int32(i + 1), MinTime: 1, MaxTime: 2, Labels: []int32{0}})
	}
	key, spans := KeyOf(ulid.ULID{}, "", 1), []*clusterv1.RangeRef{{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM}}
	add := func(entry byte) {
		id, block := ulid.ULID{15: entry}, proto.CloneOf(block)
		block.Id = id.String()
		if err := db.Update(func(tx *kv.Tx) error {
			w := NewWriter(tx, cache)
			if _, err := w.Add(key, id, block, uint64(entry)); err != nil {
				return err
			}
			return w.Flush()
		}); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(when string, want Bounds) {
		if err := db.View(func(tx *kv.Tx) error {
			got, _, err := NewReader(tx, cache).TenantBounds(t.Context(), spans, "tenant-1")
			if got != want {
				t.Errorf("%s: got %v, want %v", when, got, want)
			}
			return err
		}); err != nil {
			t.Fatal(err)
		}
	}
	add(1)
	if err := db.View(func(tx *kv.Tx) error {
		r := &boundsReader{Reader: NewReader(tx, cache), in: points.Of(spans), shared: map[ShardKey]*segmentBounds{}}
		if got, found, err := r.of(t.Context(), "tenant-0"); err != nil || !found || got != (Bounds{1, 2}) {
			t.Errorf("the first tenant: %v, %v, %v", got, found, err)
		}
		known := r.shared[key]
		if known == nil || len(known.pending) != 3 {
			t.Fatalf("what was read of %v is not kept: %v", key, known)
		}
		known.pending["tenant-1"] = Bounds{-7, 7}
		if got, _, err := r.of(t.Context(), "tenant-1"); err != nil || got != (Bounds{-7, 7}) {
			t.Errorf("the second tenant was read anew: %v, %v", got, err)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	expect("in an unchanged shard", Bounds{-7, 7})
	add(2)
	expect("after an add", Bounds{1, 2})
}
