package index_test

import (
	"io"
	"testing"

	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/boltrows"
	"github.com/skerrydb/skerry/storage/kv/kvtest"
	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

func between(from, to int) (all []int) {
	for n := from; n < to; n++ {
		all = append(all, n)
	}
	return all
}

func removeLabelled(t *testing.T, s *store, entry uint64, numbers ...int) {
	t.Helper()
	s.change(t, func(w *index.Writer) error {
		for _, n := range numbers {
			if _, _, err := removeFrom(w, labelled(n), entry); err != nil {
				return err
			}
		}
		return nil
	})
}

// Searches skip the blocks that are known to be removed. A snapshot from before a removal must still see the block.
func TestRemovedBlocksOfOlderStates(t *testing.T) {
	s := newStore(t, 1<<20)
	addLabelled(t, s, 1, between(0, 200)...)
	type snapshot struct {
		tx     *kv.Tx
		blocks []int
	}
	snapshots := []snapshot{{view(t, s), between(0, 200)}}
	// The removals end just before, at and after the end of a postings node, and then in the tail. Block 100 stays for a while.
	for i, step := range []struct{ remove, left []int }{
		{between(0, 63), between(63, 200)},
		{[]int{63}, between(64, 200)},
		{[]int{64}, between(65, 200)},
		{append(between(65, 100), between(101, 150)...), append([]int{100}, between(150, 200)...)},
		{append([]int{100}, between(150, 195)...), between(195, 200)},
	} {
		removeLabelled(t, s, uint64(2+i), step.remove...)
		snapshots = append(snapshots, snapshot{view(t, s), step.left})
		for range 2 {
			for _, one := range snapshots {
				see(t, s, one.tx, one.blocks...)
			}
		}
	}
	// An empty shard numbers its blocks from zero again.
	removeLabelled(t, s, 10, between(195, 200)...)
	addLabelled(t, s, 11, between(200, 210)...)
	see(t, s, view(t, s), between(200, 210)...)
}

// readCounter counts the rows that readers read by key.
type readCounter struct {
	rowstore.Store
	gets int
}

type countedView struct {
	rowstore.View
	store *readCounter
}

func (s *readCounter) View(n rowstore.Namespace) (rowstore.View, error) {
	v, err := s.Store.View(n)
	return countedView{v, s}, err
}

func (v countedView) Get(key []byte) (value []byte, held io.Closer, found bool, err error) {
	v.store.gets++
	return v.View.Get(key)
}

// Only the first search after a removal reads the postings nodes of the removed blocks.
func TestSearchesSkipRemovedBlocks(t *testing.T) {
	dir := t.TempDir()
	rows, err := boltrows.Open(dir, boltrows.Options{MapBytes: 64 << 20})
	if err != nil {
		t.Fatal(err)
	}
	counted := &readCounter{Store: rows}
	engine, err := kv.EngineOver(counted, dir, kv.EngineOptions{Durability: kv.NoWAL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := engine.Close(); err != nil {
			t.Error(err)
		}
	})
	s := &store{kvtest.Of(t, engine, 1), index.NewCache(1 << 20).Group()}
	const nodes = 10
	addLabelled(t, s, 1, between(0, 64*nodes+10)...)
	removeLabelled(t, s, 2, between(0, 64*nodes)...)
	var gets [2]int
	for i := range gets {
		counted.gets = 0
		if found := len(ask(t, s, "acme", "{}", always()).Blocks); found != 10 {
			t.Fatalf("the query found %d blocks, want 10", found)
		}
		gets[i] = counted.gets
	}
	if gets[1] > gets[0]-nodes {
		t.Errorf("the first query read %d rows and the second %d, want at least %d fewer", gets[0], gets[1], nodes)
	}
}
