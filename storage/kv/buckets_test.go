package kv

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
)

// Cached bucket rows must always agree with a transaction's own snapshot, however old the snapshot is, and whichever buckets
// were created, dropped, moved or given a new sequence since.
func TestBucketCacheAgainstModel(t *testing.T) {
	db := testDB(t)
	random := rand.New(rand.NewPCG(7, 8))
	var paths []string // bucket paths, at most two levels deep
	for outer := range 6 {
		paths = append(paths, fmt.Sprint("b", outer))
		for inner := range 5 {
			paths = append(paths, fmt.Sprintf("b%d/n%d", outer, inner))
		}
	}
	open := func(tx *Tx, path string) *Bucket {
		var names [][]byte
		for name := range strings.SplitSeq(path, "/") {
			names = append(names, []byte(name))
		}
		return tx.BucketAt(names...)
	}
	type reader struct {
		tx   *Tx
		want map[string]uint64 // sequences by path
	}
	verify := func(r reader) {
		t.Helper()
		for range 12 {
			path := paths[random.IntN(len(paths))]
			want, exists := r.want[path]
			b := open(r.tx, path)
			if (b != nil) != exists || b != nil && b.Sequence() != want {
				t.Fatalf("%s: there is %v, want %v with sequence %d", path, b != nil, exists, want)
			}
		}
	}
	now := map[string]uint64{}
	var readers []reader
	defer func() {
		for _, r := range readers {
			must(t, r.tx.Rollback())
		}
	}()
	for range 600 {
		next := maps.Clone(now)
		must(t, db.Update(func(tx *Tx) error {
			for range random.IntN(6) {
				path := paths[random.IntN(len(paths))]
				parent, name, nested := strings.Cut(path, "/")
				_, exists := next[path]
				if _, there := next[parent]; nested && !there {
					continue
				}
				switch random.IntN(4) {
				case 0: // drop the bucket and its contents
					if !exists {
						continue
					}
					var err error
					if nested {
						err = open(tx, parent).DeleteBucket([]byte(name))
					} else {
						err = tx.DeleteBucket([]byte(path))
					}
					if err != nil {
						return err
					}
					maps.DeleteFunc(next, func(p string, _ uint64) bool { return p == path || strings.HasPrefix(p, path+"/") })
				case 1: // set the bucket's sequence
					if exists {
						next[path]++
						if err := open(tx, path).SetSequence(next[path]); err != nil {
							return err
						}
					}
				default:
					var err error
					if nested {
						_, err = open(tx, parent).CreateBucketIfNotExists([]byte(name))
					} else {
						_, err = tx.CreateBucketIfNotExists([]byte(path))
					}
					if err != nil {
						return err
					}
					if !exists {
						next[path] = 0
					}
				}
				verify(reader{tx, next})
			}
			return nil
		}))
		now = next
		tx, err := db.Begin(false)
		must(t, err)
		readers = append(readers, reader{tx, now})
		if len(readers) > 5 {
			must(t, readers[0].tx.Rollback())
			readers = readers[1:]
		}
		for _, r := range readers {
			verify(r)
		}
	}
}
