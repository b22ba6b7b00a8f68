package kv

import (
	"bytes"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func splitEngine(t *testing.T, namespaces uint64) *Engine {
	e, err := OpenEngine("store", EngineOptions{FS: vfs.NewMem(), LongLived: &RootBuckets{Names: []string{"m", "c"}}})
	must(t, err)
	t.Cleanup(func() { must(t, e.Close()) })
	for id := range namespaces {
		for _, name := range []string{"a", "c", "c\x00", "cc", "m", "z"} {
			fill(t, namespaceDB(t, e, id+1), name, 10, 100)
		}
	}
	must(t, e.Sync())
	return e
}

// Invariant lifetimes-share-no-table.
func TestLongLivedRowsHaveTheirOwnTables(t *testing.T) {
	e := splitEngine(t, 2)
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

func TestManyNamespacesShareTables(t *testing.T) {
	e := splitEngine(t, splitNamespacesMax+1)
	if tables := e.store.(*pebbleStore).pebble.Metrics().Total().TablesCount; tables > splitNamespacesMax {
		t.Errorf("the store has %d tables", tables)
	}
}

// A range deletion is cut at the end of each span, so Pebble also asks about keys that no row has.
func TestSplitTablesTakeRangeDeletions(t *testing.T) {
	e := splitEngine(t, 3)
	var stream bytes.Buffer
	var before string
	must(t, namespaceDB(t, e, 1).View(func(tx *Tx) error {
		before = dumpOurs(tx)
		_, err := tx.WriteTo(&stream)
		return err
	}))
	must(t, e.Drop(1))
	must(t, namespaceDB(t, e, 2).Restore(&stream))
	must(t, e.store.(*pebbleStore).pebble.Compact(t.Context(), []byte{0}, []byte{0xff}, false))
	for _, id := range []uint64{2, 3} {
		must(t, namespaceDB(t, e, id).View(func(tx *Tx) error {
			if dumpOurs(tx) != before {
				t.Errorf("namespace %d has changed", id)
			}
			return nil
		}))
	}
}
