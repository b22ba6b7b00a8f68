package index_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
)

// numbered returns a segment in which a few strings are unique to that segment.
func numbered(n int) *metastorev1.BlockMeta {
	block := segment()
	block.Id = fmt.Sprintf("01JGJFGR48%016d", n)
	block.StringTable = append(block.StringTable, fmt.Sprint("host-", n%50))
	block.CreatedBy = 4
	return block
}

// BenchmarkAdd measures adding blocks to one busy shard, one block per transaction. It varies how many blocks and strings the shard
// already holds.
func BenchmarkAdd(b *testing.B) {
	for _, size := range []struct{ blocks, strings int }{{0, 0}, {10_000, 50}, {10_000, 10_000}} {
		b.Run(fmt.Sprintf("blocks=%d/strings=%d", size.blocks, size.strings), func(b *testing.B) {
			s := newStore(b, 8<<20)
			n := 0
			addOne := func() {
				n++
				block := numbered(n)
				if n <= size.strings {
					block.StringTable[4] = fmt.Sprint("string-", n)
				}
				s.change(b, func(w *index.Writer) error {
					_, err := addTo(w, block, uint64(n))
					return err
				})
			}
			for range size.blocks {
				addOne()
			}
			b.ReportAllocs()
			for b.Loop() {
				addOne()
			}
		})
	}
}

// Creating a shard and then dropping it must leave the same rows whether it happens in one transaction or in two, because replicas
// batch Raft entries differently.
func TestShardsOfOneTransaction(t *testing.T) {
	block := segment()
	id, err := metastorev1.ParseID(block.Id)
	if err != nil {
		t.Fatal(err)
	}
	key := index.KeyOf(id, "", block.Shard)
	add := func(w *index.Writer) error {
		_, err := w.Add(key, id, segment(), 1)
		return err
	}
	drop := func(w *index.Writer) error {
		_, _, err := w.Drop(key)
		return err
	}
	left := func(steps ...func(*index.Writer) error) (names []string) {
		s := newStore(t, 1<<20)
		for _, step := range steps {
			s.change(t, step)
		}
		err := s.View(func(tx *kv.Tx) error {
			return tx.ForEach(func(name []byte, _ *kv.Bucket) error {
				names = append(names, string(name))
				return nil
			})
		})
		if err != nil {
			t.Fatal(err)
		}
		return names
	}
	apart, together := left(add, drop), left(func(w *index.Writer) error { return errors.Join(add(w), drop(w)) })
	if !slices.Equal(apart, together) {
		t.Errorf("two transactions leave %q, one leaves %q", apart, together)
	}
}
