package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// This tests the invariant misses-find-room. Pebble itself evicts only for a block that does not fit, so its cache
// would shrink by a few blocks at most.
func TestMissesFindRoom(t *testing.T) {
	const cacheBytes, memtableBytes = 8 << 20, 64 << 10
	for name, storeKiB := range map[string]int{"larger than the cache": 24 << 10, "smaller": 6 << 10} {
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
			var peak, freed int64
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
				size := cache.Size()
				evictor.running.Unlock()
				peak = max(peak, size)
				freed = max(freed, peak-size)
			}
			const room = cacheBytes / roomShare
			if full := storeKiB<<10 > cacheBytes; full && (freed < room/4 || freed > 2*room) || !full && freed > 0 {
				t.Errorf("the cache held up to %d bytes, and shrank by up to %d", peak, freed)
			}
		})
	}
}
