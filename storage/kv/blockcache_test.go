package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
)

// This tests the invariant only-queries-grow-the-cache.
func TestOnlyQueriesGrowTheCache(t *testing.T) {
	slowtest.Skip(t)
	const initial, queriedMiB = 2 << 20, 8
	for scannedMiB, forQueries := range map[int]int64{16: 0, 64: 0, 17: initial / 2} {
		e, err := OpenEngine(t.TempDir(), EngineOptions{
			CacheBytes: 256 << 20, InitialCacheBytes: initial, QueryCacheBytes: forQueries, MemTableBytes: 256 << 10,
		})
		if err != nil {
			t.Fatal(err)
		}
		db, err := e.DB(1)
		if err != nil {
			t.Fatal(err)
		}
		store, random := e.store.(*pebbleStore), rand.NewChaCha8([32]byte{})
		for name, mib := range map[string]int{"queried": queriedMiB, "scanned": scannedMiB} {
			err = errors.Join(err, db.Update(func(tx *Tx) error {
				b, err := tx.CreateBucket([]byte(name))
				for i := 0; i < mib<<10 && err == nil; i++ {
					part := make([]byte, 128)
					_, _ = random.Read(part)
					err = b.Put(binary.BigEndian.AppendUint32(nil, uint32(i)), bytes.Repeat(part, 8))
				}
				return err
			}))
		}
		if err = errors.Join(err, e.Sync(), store.pebble.Compact(t.Context(), nil, []byte{0xff}, false)); err != nil {
			t.Fatal(err)
		}
		read := func(name string) (misses int64) {
			misses = store.cache.cache.Metrics().Misses
			err := db.View(func(tx *Tx) error {
				if name == "queried" {
					tx.GrowCache()
				}
				return tx.Bucket([]byte(name)).ForEach(func(_, _ []byte) error { return nil })
			})
			if err != nil {
				t.Fatal(err)
			}
			return store.cache.cache.Metrics().Misses - misses
		}
		if read("scanned"); store.cache.cache.Size() > 2*initial {
			t.Errorf("a scan of %d MiB has cached %d bytes", scannedMiB, store.cache.cache.Size())
		}
		cold := read("queried")
		read("queried")
		read("queried")
		warm := read("queried")
		read("scanned")
		afterScan := read("queried")
		if size := store.cache.cache.Size(); forQueries > 0 {
			if size <= initial || size > 2*initial+forQueries {
				t.Errorf("queries may add %d bytes, and the cache has %d", forQueries, size)
			}
		} else if warm > cold/10 || afterScan > cold/10 || size > 3*queriedMiB<<20 {
			t.Errorf("%d MiB: the query misses %d blocks at first, then %d, and %d after a scan; the cache has %d bytes",
				scannedMiB, cold, warm, afterScan, size)
		}
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	}
}
