package kv

import (
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Invariant lifetimes-share-no-table.
func TestLongLivedRowsHaveTheirOwnTables(t *testing.T) {
	e, err := OpenEngine("store", EngineOptions{FS: vfs.NewMem(), LongLived: &RootBuckets{Names: []string{"m", "c"}}})
	must(t, err)
	defer func() { must(t, e.Close()) }()
	for id := range uint64(2) {
		for _, name := range []string{"a", "c", "c\x00", "cc", "m", "z"} {
			fill(t, namespaceDB(t, e, id+1), name, 10, 100)
		}
	}
	must(t, e.Sync())
	levels, err := e.store.(*pebbleStore).pebble.SSTables()
	must(t, err)
	own := 0
	for _, tables := range levels {
		for _, table := range tables {
			first, last := table.Smallest.UserKey, table.Largest.UserKey
			for _, name := range []string{"c", "m"} {
				bucket := appendElement(append(bytes.Clone(first[:namespaceLen]), areaRoot), []byte(name), endBucket)
				inside := bytes.HasPrefix(first, bucket) && bytes.HasPrefix(last, bucket)
				outside := bytes.Compare(last, bucket) < 0 || bytes.Compare(first, bucket) > 0 && !bytes.HasPrefix(first, bucket)
				if inside {
					own++
				} else if !outside {
					t.Errorf("a table reaches from %q to %q", first, last)
				}
			}
		}
	}
	if own != 4 {
		t.Errorf("%d tables have only long-lived rows, want one for each bucket", own)
	}
}
