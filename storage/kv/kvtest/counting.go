package kvtest

import (
	"io"
	"runtime"

	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

// This file counts the row operations of a store, so that tests can measure work without a clock.

// These are the kinds of operation. Dropped counts the deletions of ranges.
const (
	Written = iota
	Read
	Sought
	Deleted
	Dropped
	Kinds
)

// CountingStore counts the operations of writers and views. It is not safe for concurrent use.
type CountingStore struct {
	rowstore.Store
	All [Kinds]int
	// Bytes is the size of the keys and values that were written.
	Bytes int
	// Each, if set, is called with the kind of each operation.
	Each func(kind int)
}

func (s *CountingStore) add(kind int) {
	s.All[kind]++
	if s.Each != nil {
		s.Each(kind)
	}
}

// Begin implements rowstore.Store.
func (s *CountingStore) Begin(n rowstore.Namespace) (rowstore.Writer, error) {
	w, err := s.Store.Begin(n)
	return &writer{w, s}, err
}

// View implements rowstore.Store.
func (s *CountingStore) View(n rowstore.Namespace) (rowstore.View, error) {
	v, err := s.Store.View(n)
	return &view{v, s}, err
}

type view struct {
	rowstore.View
	store *CountingStore
}

func (v *view) Get(key []byte) ([]byte, io.Closer, bool, error) {
	v.store.add(Read)
	return v.View.Get(key)
}

func (v *view) Iterate(lower, upper []byte) (rowstore.Iterator, error) {
	it, err := v.View.Iterate(lower, upper)
	return &iterator{it, v.store}, err
}

type writer struct {
	rowstore.Writer
	store *CountingStore
}

func (w *writer) Get(key []byte) ([]byte, io.Closer, bool, error) {
	w.store.add(Read)
	return w.Writer.Get(key)
}

func (w *writer) Iterate(lower, upper []byte) (rowstore.Iterator, error) {
	it, err := w.Writer.Iterate(lower, upper)
	return &iterator{it, w.store}, err
}

func (w *writer) Set(key, value []byte) error {
	w.store.add(Written)
	w.store.Bytes += len(key) + len(value)
	return w.Writer.Set(key, value)
}

func (w *writer) Delete(key []byte) error {
	w.store.add(Deleted)
	return w.Writer.Delete(key)
}

func (w *writer) DeleteRange(lower, upper []byte) error {
	w.store.add(Dropped)
	return w.Writer.DeleteRange(lower, upper)
}

type iterator struct {
	rowstore.Iterator
	store *CountingStore
}

func (it *iterator) First() bool {
	it.store.add(Sought)
	return it.Iterator.First()
}

func (it *iterator) Last() bool {
	it.store.add(Sought)
	return it.Iterator.Last()
}

func (it *iterator) SeekGE(key []byte) bool {
	it.store.add(Sought)
	return it.Iterator.SeekGE(key)
}

func (it *iterator) SeekLT(key []byte) bool {
	it.store.add(Sought)
	return it.Iterator.SeekLT(key)
}

// Allocations returns the number of the process's heap allocations so far. It uses ReadMemStats, because package
// runtime/metrics counts objects late, and so for other code.
func Allocations() uint64 {
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return stats.Mallocs
}
