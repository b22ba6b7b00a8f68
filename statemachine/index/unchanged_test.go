package index_test

import (
	"io"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/boltrows"
	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

// stepCounter counts the lookups of its readers, and the rows that their iterators step to.
type stepCounter struct {
	rowstore.Store
	gets, steps int
	// bounds lists the key ranges that iterators were given.
	bounds    [][2][]byte
	namespace rowstore.Namespace
}

func (s *stepCounter) View(n rowstore.Namespace) (rowstore.View, error) {
	s.namespace = n
	v, err := s.Store.View(n)
	return steppingView{v, s}, err
}

type steppingView struct {
	rowstore.View
	store *stepCounter
}

func (v steppingView) Get(key []byte) ([]byte, io.Closer, bool, error) {
	v.store.gets++
	return v.View.Get(key)
}

func (v steppingView) Iterate(lower, upper []byte) (rowstore.Iterator, error) {
	v.store.bounds = append(v.store.bounds, [2][]byte{lower, upper})
	it, err := v.View.Iterate(lower, upper)
	return steppingIterator{it, v.store}, err
}

type steppingIterator struct {
	rowstore.Iterator
	store *stepCounter
}

func (it steppingIterator) Reset(lower, upper []byte) {
	it.store.bounds = append(it.store.bounds, [2][]byte{lower, upper})
	it.Iterator.Reset(lower, upper)
}

func (it steppingIterator) Next() bool {
	it.store.steps++
	return it.Iterator.Next()
}

// quarterOfAYear returns a store in which a tenant has one block in each of many partitions, and the function that makes such a block.
func quarterOfAYear(t *testing.T) (*store, *stepCounter, func(partition int) *metastorev1.BlockMeta) {
	dir := t.TempDir()
	rows, err := boltrows.Open(dir, boltrows.Options{MapBytes: 64 << 20})
	if err != nil {
		t.Fatal(err)
	}
	counted := &stepCounter{Store: rows}
	engine, err := kv.EngineOver(counted, dir, kv.EngineOptions{Durability: kv.NoWAL})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = engine.Close() })
	db, err := engine.DB(1)
	if err != nil {
		t.Fatal(err)
	}
	own := func(partition int) *metastorev1.BlockMeta {
		at := time.Date(2030, 1, 1, 6*partition, 0, 0, 0, time.UTC)
		block := numbered(0)
		block.Id, block.Tenant, block.Datasets = ulid.MustNewDefault(at).String(), block.Datasets[0].Tenant, block.Datasets[:1]
		block.StringTable[block.Tenant] = "anna"
		block.MinTime, block.MaxTime = at.UnixMilli(), at.Add(time.Hour).UnixMilli()
		block.Datasets[0].MinTime, block.Datasets[0].MaxTime = block.MinTime, block.MaxTime
		return block
	}
	s := &store{db, index.NewCache(8 << 20).Group()}
	fill(t, s, 0, 360, func(n int, block *metastorev1.BlockMeta) {
		made := own(n)
		block.Id, block.Tenant, block.MinTime, block.MaxTime = made.Id, made.Tenant, made.MinTime, made.MaxTime
		block.Datasets, block.StringTable = made.Datasets, made.StringTable
	})
	return s, counted, own
}

func TestUnchangedShardsAreNotRead(t *testing.T) {
	s, counted, own := quarterOfAYear(t)
	ask(t, s, "anna", "{}", always())
	counted.gets = 0
	if found := ask(t, s, "anna", "{}", always()).GetBlocks(); len(found) != 360 || counted.gets > 3 {
		t.Errorf("%d blocks were found with %d lookups", len(found), counted.gets)
	}
	s.change(t, func(w *index.Writer) error {
		_, err := addTo(w, own(7), 1000)
		return err
	})
	if found := ask(t, s, "anna", "{}", always()).GetBlocks(); len(found) != 361 {
		t.Errorf("%d blocks were found after an add to a cached shard", len(found))
	}
}

// A store steps over every deleted row within an iterator's bounds, so the bounds must not include the timeline rows of other days.
func TestQueriesSeeOnlyTheirPartOfTheTimeline(t *testing.T) {
	s, counted, own := quarterOfAYear(t)
	counted.gets, counted.bounds = 0, nil
	if found := ask(t, s, "anna", "{}", index.Bounds{Min: own(7).MinTime, Max: own(7).MaxTime}).GetBlocks(); len(found) != 1 || counted.gets > 3 {
		t.Errorf("%d blocks were found with %d lookups", len(found), counted.gets)
	}
	view, err := counted.Store.View(counted.namespace)
	if err != nil {
		t.Fatal(err)
	}
	defer view.Close()
	for _, bounds := range counted.bounds {
		it, err := view.Iterate(bounds[0], bounds[1])
		if err != nil {
			t.Fatal(err)
		}
		rows := 0
		for more := it.First(); more; more = it.Next() {
			rows++
		}
		if err := it.Close(); err != nil || rows > 10 {
			t.Errorf("an iterator from %q to %q has %d rows: %v", bounds[0], bounds[1], rows, err)
		}
	}
}

func TestBoundsReadOnlyTheEnds(t *testing.T) {
	s, counted, own := quarterOfAYear(t)
	counted.steps = 0
	err := s.View(func(tx *kv.Tx) error {
		got, _, err := index.NewReader(tx, s.cache).TenantBounds(t.Context(), whole(), "anna")
		if want := (index.Bounds{Min: own(0).MinTime, Max: own(359).MaxTime}); got != want || counted.steps > 10 {
			t.Errorf("got %v in %d steps, want %v", got, counted.steps, want)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
