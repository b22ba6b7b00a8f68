package index_test

import (
	"fmt"
	"testing"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/storage/kv"
	"github.com/skerrydb/skerry/storage/kv/boltrows"
	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

// countingStore tracks the current and the peak number of iterators that its writer has open.
type countingStore struct {
	rowstore.Store
	open, most int
}

func (s *countingStore) Begin(n rowstore.Namespace) (rowstore.Writer, error) {
	w, err := s.Store.Begin(n)
	return &countingWriter{w, s}, err
}

type countingWriter struct {
	rowstore.Writer
	store *countingStore
}

func (w *countingWriter) Iterate(lower, upper []byte) (rowstore.Iterator, error) {
	it, err := w.Writer.Iterate(lower, upper)
	w.store.open++
	w.store.most = max(w.store.most, w.store.open)
	return &countedIterator{it, w.store}, err
}

type countedIterator struct {
	rowstore.Iterator
	store *countingStore
}

func (it *countedIterator) Close() error {
	it.store.open--
	return it.Iterator.Close()
}

// One transaction may change the shards of thousands of tenants, so a shard must release its iterator once it is loaded.
func TestShardsGiveTheirIteratorsBack(t *testing.T) {
	const tenants, most = 500, 100
	dir := t.TempDir()
	rows, err := boltrows.Open(dir, boltrows.Options{MapBytes: 64 << 20})
	if err != nil {
		t.Fatal(err)
	}
	counted := &countingStore{Store: rows}
	engine, err := kv.EngineOver(counted, dir, kv.EngineOptions{Durability: kv.NoWAL})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := engine.Close(); err != nil {
			t.Error(err)
		}
	}()
	db, err := engine.DB(1)
	if err != nil {
		t.Fatal(err)
	}
	each := func(what string, do func(w *index.Writer, tenant int) error) {
		s := &store{db, index.NewCache(1 << 20).Group()} // with an empty cache
		counted.most = 0
		s.change(t, func(w *index.Writer) error {
			for tenant := range tenants {
				if err := do(w, tenant); err != nil {
					return err
				}
			}
			return nil
		})
		if counted.most > most || counted.open > 0 {
			t.Errorf("%s: shards of %d tenants had %d iterators open at a time, and %d in the end", what, tenants, counted.most, counted.open)
		}
	}
	own := func(tenant, serial int) *metastorev1.BlockMeta {
		block := numbered(serial)
		block.Tenant = block.Datasets[0].Tenant
		block.StringTable[block.Tenant] = fmt.Sprint("tenant-", tenant)
		return block
	}
	for first := range 2 {
		each(fmt.Sprint("add ", first), func(w *index.Writer, tenant int) error {
			_, err := addTo(w, own(tenant, first*tenants+tenant), 1)
			return err
		})
	}
	each("glance", func(w *index.Writer, tenant int) error {
		_, found, err := w.Revision(keyOf(own(tenant, tenant)))
		if err == nil && !found {
			err = fmt.Errorf("tenant %d has no shard", tenant)
		}
		return err
	})
}
