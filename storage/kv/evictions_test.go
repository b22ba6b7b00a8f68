package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// This tests the invariant misses-find-room. Pebble itself evicts only for a block that does not fit, so its full
// cache has far less than the evictor's room free.
func TestMissesFindRoom(t *testing.T) {
	const cacheBytes, memtableBytes = 32 << 20, 64 << 10
	for name, storeKiB := range map[string]int{"larger than the cache": 40 << 10, "smaller": 28 << 10} {
		t.Run(name, func(t *testing.T) {
			e, err := OpenEngine("store", EngineOptions{FS: vfs.NewMem(), CacheBytes: cacheBytes, MemTableBytes: memtableBytes})
			if err != nil {
				t.Fatal(err)
			}
			defer e.Close()
			db, err := e.DB(1)
			if err != nil {
				t.Fatal(err)
			}
			store, random := e.store.(*pebbleStore), rand.NewChaCha8([32]byte{})
			key := func(i int) []byte { return binary.BigEndian.AppendUint32(nil, uint32(i)) }
			err = db.Update(func(tx *Tx) error {
				b, err := tx.CreateBucket([]byte("rows"))
				for i := 0; i < storeKiB && err == nil; i++ {
					part := make([]byte, 256)
					_, _ = random.Read(part)
					err = b.Put(key(i), bytes.Repeat(part, 4))
				}
				return err
			})
			if err = errors.Join(err, e.Sync(), store.pebble.Compact(t.Context(), nil, []byte{0xff}, false)); err != nil {
				t.Fatal(err)
			}

			cache, evictor := store.cache.cache, &store.cache.evictor
			var sizes []int64
			for i := range storeKiB {
				err := db.View(func(tx *Tx) error {
					if tx.Bucket([]byte("rows")).Get(key(i)) == nil {
						t.Errorf("row %d is missing", i)
					}
					return nil
				})
				if err != nil {
					t.Fatal(err)
				}
				evictor.running.Lock() // This waits for an eviction.
				sizes = append(sizes, cache.Size())
				evictor.running.Unlock()
			}
			const room = cacheBytes / roomShare
			// The size rises between evictions, so take its lowest value during the last 2 MiB of rows.
			size := slices.Min(sizes[storeKiB-2<<10:])
			least := min(int64(storeKiB)<<10-2<<20, cacheBytes-2*room)
			if size < least || size > cacheBytes-room/2 {
				t.Errorf("the cache holds %d bytes of %d, want at least %d, and about %d free", size, cacheBytes, least, room)
			}
		})
	}
}
