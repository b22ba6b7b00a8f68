package index_test

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
)

// A shard that is renumbered at the source during a move must not keep the dictionary that the target has preloaded before.
func TestPreloadFollowsRenumbering(t *testing.T) {
	const streams = clusterv1.Keyspace_KEYSPACE_STREAM
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	engine, err := kv.OpenEngine("store", kv.EngineOptions{FS: vfs.NewMem()})
	must(err)
	defer engine.Close()
	db, err := engine.DB(2)
	must(err)
	defer db.Close()
	id := ulid.MustNew(1_790_000_000_000, nil)
	key := index.KeyOf(id, "", 1)
	// rowsOf returns the rows of a shard that has one segment, and that segment as a reader gets it.
	rowsOf := func(labels int, prefix string) (shard []byte, rows [][2][]byte, entry []byte) {
		block := &metastorev1.BlockMeta{
			Id: id.String(), Shard: 1, StringTable: []string{"", "anna"}, Datasets: []*metastorev1.Dataset{{Tenant: 1}},
		}
		for i := range labels {
			block.Datasets[0].Labels = append(block.Datasets[0].Labels, 1, 1, int32(len(block.StringTable)))
			block.StringTable = append(block.StringTable, fmt.Sprint(prefix, i))
		}
		tx, err := db.Begin(true)
		must(err)
		defer tx.Rollback()
		w := index.NewWriter(tx, index.NewCache(0).Group())
		_, err = w.Add(key, id, block, 1)
		must(errors.Join(err, w.Flush()))
		entry, err = w.Entry(key, id, 1)
		must(err)
		root := tx.Bucket(index.ShardsName(streams))
		shard, _ = root.Cursor().First()
		shard = bytes.Clone(shard)
		must(root.Bucket(shard).ForEach(func(k, v []byte) error {
			rows = append(rows, [2][]byte{bytes.Clone(k), bytes.Clone(v)})
			return nil
		}))
		return shard, rows, entry
	}
	for _, labels := range []int{2, 3, 4} {
		shard, old, _ := rowsOf(3, "old")
		_, renumbered, want := rowsOf(labels, "new")
		cache := index.NewCache(1 << 20)
		group := cache.Group()
		tx, err := db.Begin(true)
		must(err)
		for _, row := range append(old, renumbered...) {
			group.Preload(streams, shard, row[0], row[1], 0)
			must(index.Install(tx, streams, shard, row[0], row[1], 7, &index.Sums{}))
		}
		group.Adopt(tx, &clusterv1.Range{Keyspace: streams})
		if cache.Bytes() == 0 {
			t.Error("the dictionary has not stayed")
		}
		if got, err := index.NewWriter(tx, group).Entry(key, id, 8); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%d labels: got %q, %v; want %q", labels, got, err, want)
		}
		must(tx.Rollback())
	}
}
