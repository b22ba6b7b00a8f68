package kv

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

// pebbleStore is an engine's Pebble as the store of its rows.
type pebbleStore struct{ *Engine }

// View takes a snapshot.
func (s pebbleStore) View(n rowstore.Namespace) (rowstore.View, error) {
	snap := s.pebble.NewSnapshot()
	return &pebbleView{rows: snap, snap: snap, of: n}, nil
}

// Begin begins a batch.
func (s pebbleStore) Begin(n rowstore.Namespace) (rowstore.Writer, error) {
	return &pebbleWriter{
		pebbleView: pebbleView{rows: s.pebble, of: n},
		store:      s.pebble,
		batch:      s.pebble.NewBatch(pebble.WithMaxRetainedSizeBytes(retainedBatchBytes)),
	}, nil
}

// Namespaces looks for the first row of each.
func (s pebbleStore) Namespaces() ([]uint64, error) {
	it, err := s.pebble.NewIter(iterOptions([]byte{tagNamespace}, []byte{tagNamespace + 1}))
	if err != nil {
		return nil, err
	}
	var ids []uint64
	for ok := it.First(); ok; {
		if len(it.Key()) < namespaceLen {
			return nil, errors.Join(errBadKey, it.Close())
		}
		id := binary.BigEndian.Uint64(it.Key()[1:namespaceLen])
		ids = append(ids, id)
		_, next := namespaceSpan(id)
		ok = it.SeekGE(next)
	}
	return ids, it.Close()
}

// Drop deletes the range of a namespace.
func (s pebbleStore) Drop(n rowstore.Namespace) error {
	return s.pebble.DeleteRange(n.Lower, n.Upper, pebble.NoSync)
}

// Replace builds tables out of the rows and ingests them.
//
// The tables carry a range deletion over the whole namespace. All that is in a table lies at one
// point of the engine's history, later than every snapshot taken before; so the deletion covers the
// old rows, not the new ones, and open readers see neither. Excising the old rows instead would be
// cheaper, but would take them from under open readers.
func (s pebbleStore) Replace(n rowstore.Namespace, fill func(add func(key, value []byte) error) error, swap func(apply func() error) error) error {
	cover, err := s.holdsRows(n)
	if err != nil {
		return err
	}
	tables := s.newTables(n.ID, cover)
	defer tables.discard()
	if err := fill(tables.add); err != nil {
		return err
	}
	if err := tables.finish(); err != nil {
		return err
	}
	// Written out first, so that the ingest, which holds up all commits while tables in memory
	// overlap it, has nothing to wait for.
	if err := s.flushSoon(); err != nil {
		return fmt.Errorf("kv: restore: %w", err)
	}
	if err := swap(func() error { return s.pebble.Ingest(context.Background(), tables.paths) }); err != nil {
		return fmt.Errorf("kv: restore: %w", err)
	}
	return nil
}

// flushPatience is how long a restore waits for a burst of writes to be written out.
const flushPatience = time.Minute

// flushSoon is flush for those who hold what others wait for: while memory is full even the begin of a flush waits,
// for ever on a disk without space.
func (s pebbleStore) flushSoon() error {
	for deadline := time.Now().Add(flushPatience); ; time.Sleep(10 * time.Millisecond) {
		switch stalled, failing := s.events.health.writesWait(); {
		case failing != nil:
			return fmt.Errorf("tables in memory cannot be written out: %w", failing)
		case !stalled:
			return s.flush()
		case time.Now().After(deadline):
			return fmt.Errorf("tables in memory were not written out within %s", flushPatience)
		}
	}
}

// holdsRows reports whether a namespace has any row.
func (s pebbleStore) holdsRows(n rowstore.Namespace) (bool, error) {
	it, err := s.pebble.NewIter(iterOptions(n.Lower, n.Upper))
	if err != nil {
		return false, fmt.Errorf("kv: restore: %w", err)
	}
	found := it.First()
	return found, errors.Join(it.Error(), it.Close())
}

// Sync writes out tables in memory, or syncs the log.
func (s pebbleStore) Sync() error {
	if s.opts.Durability != NoWAL {
		return s.pebble.LogData(nil, pebble.Sync)
	}
	return s.flush()
}

// flush writes out tables in memory. A flush that fails is tried again by Pebble in the background for ever, and its
// own waiting with it; who calls hears of the first failure, and may call again.
func (s pebbleStore) flush() error {
	failed, end := s.events.flushFailures()
	defer end()
	done, err := s.pebble.AsyncFlush()
	if err != nil {
		return err
	}
	select {
	case <-done:
		return nil
	case err := <-failed:
		return err
	}
}

// Size estimates the bytes of tables.
func (s pebbleStore) Size(n rowstore.Namespace) (uint64, error) {
	return s.pebble.EstimateDiskUsage(n.Lower, n.Upper)
}

// Close closes Pebble. Without a log it forgets what was not written out.
func (s pebbleStore) Close() error {
	s.fs.hurry()
	return errors.Join(s.pebble.Close(), s.fs.free())
}

// pebbleView is a namespace at some commit. A writer is one, too: of the store itself, where nobody else writes
// the namespace.
type pebbleView struct {
	rows pebble.Reader
	snap *pebble.Snapshot // nil for a writer
	of   rowstore.Namespace
	gets getter
}

// Get returns a row.
func (v *pebbleView) Get(key []byte) (value []byte, held io.Closer, found bool, err error) {
	it, err := v.gets.iterator(v, key)
	if err != nil {
		return nil, nil, false, err
	}
	if it == nil {
		return lookupIn(v.rows, key)
	}
	// A row's prefix, as Pebble knows it, is its whole key.
	if found = it.SeekPrefixGE(key); found {
		value, err = it.ValueAndErr()
	} else {
		err = it.Error()
	}
	return value, nil, found, err
}

func lookupIn(r pebble.Reader, key []byte) (value []byte, held io.Closer, found bool, err error) {
	value, held, err = r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil, false, nil
	}
	return value, held, err == nil, err
}

// Iterate returns an iterator.
func (v *pebbleView) Iterate(lower, upper []byte) (rowstore.Iterator, error) {
	return pebbleIterate(v.rows, lower, upper)
}

// Stable returns false: Pebble's memory is valid until an iterator moves.
func (v *pebbleView) Stable() bool { return false }

// Close lets go of the snapshot.
func (v *pebbleView) Close() error {
	return errors.Join(v.gets.close(), v.snap.Close())
}

// getter serves reads of single rows of the state that a transaction began with. Rows in ascending order
// are read by an iterator, which remembers where in the tables it is; others are looked for level by
// level, so that the upper ones, if they have the row, spare the lower ones.
type getter struct {
	it     *pebble.Iterator
	last   []byte // the row read before
	rising int    // how many rows came in ascending order lately
}

// risingMin is how many rows must rise before the iterator is used: few do in random order. A row that falls
// takes as many away, of twice as many at most: so one run may follow another.
const risingMin = 4

// iterator returns the iterator to read a row with, nil if this is better read without.
func (g *getter) iterator(v *pebbleView, key []byte) (*pebble.Iterator, error) {
	if bytes.Compare(g.last, key) < 0 {
		g.rising = min(g.rising+1, 2*risingMin+1)
	} else {
		g.rising = max(g.rising-risingMin, 0)
	}
	g.last = append(g.last[:0], key...)
	if g.rising <= risingMin {
		return nil, nil
	}
	if g.it == nil {
		it, err := v.rows.NewIter(iterOptions(v.of.Lower, v.of.Upper))
		if err != nil {
			return nil, err
		}
		g.it = it
	}
	return g.it, nil
}

func (g *getter) close() error {
	if g.it != nil {
		_ = g.it.Close() // errors were reported when they arose
		g.it = nil
	}
	return nil
}

// pebbleWriter is a plain batch over the committed state, which is indexed when somebody wants to read it in
// order: puts do not pay for that, nor does who reads single rows.
type pebbleWriter struct {
	pebbleView
	store   *pebble.DB
	batch   *pebble.Batch
	indexed bool
	written writeIndex
}

// Get returns a row, if the batch has it from there.
func (w *pebbleWriter) Get(key []byte) (value []byte, held io.Closer, found bool, err error) {
	if w.batch.Empty() {
		return w.pebbleView.Get(key)
	}
	repr := w.batch.Repr()
	if !w.written.update(repr) {
		if _, err := w.Order(); err != nil {
			return nil, nil, false, err
		}
		return lookupIn(w.batch, key)
	}
	if value, found, known := w.written.find(repr, key); known {
		return value, nil, found, nil
	}
	return w.pebbleView.Get(key)
}

// Iterate returns an iterator over committed rows and, after Order, the writes.
func (w *pebbleWriter) Iterate(lower, upper []byte) (rowstore.Iterator, error) {
	if w.indexed {
		return pebbleIterate(w.batch, lower, upper)
	}
	return pebbleIterate(w.rows, lower, upper)
}

// Order copies the batch into an indexed one, once.
func (w *pebbleWriter) Order() (renewed bool, err error) {
	if w.indexed || w.batch.Empty() {
		return false, nil
	}
	return true, w.index()
}

func (w *pebbleWriter) index() error {
	batch := w.store.NewIndexedBatch()
	err := batch.Apply(w.batch, nil)
	if err = errors.Join(err, w.batch.Close()); err != nil {
		return fmt.Errorf("kv: index writes: %w", err) // memory only: a fault of this package
	}
	w.batch, w.indexed = batch, true
	w.written = writeIndex{}
	return nil
}

// Set writes a row.
func (w *pebbleWriter) Set(key, value []byte) error { return w.batch.Set(key, value, nil) }

// Delete deletes a row.
func (w *pebbleWriter) Delete(key []byte) error { return w.batch.Delete(key, nil) }

// DeleteRange deletes rows.
func (w *pebbleWriter) DeleteRange(lower, upper []byte) error {
	return w.batch.DeleteRange(lower, upper, nil)
}

// Bytes is the length of the batch.
func (w *pebbleWriter) Bytes() int { return w.batch.Len() }

// Commit applies the batch.
func (w *pebbleWriter) Commit(sync bool) error {
	if sync {
		return w.batch.Commit(pebble.Sync)
	}
	return w.batch.Commit(pebble.NoSync)
}

// Close frees the batch.
func (w *pebbleWriter) Close() error {
	return errors.Join(w.gets.close(), w.batch.Close())
}

// pebbleIterator is an iterator of a snapshot, a batch or the store.
type pebbleIterator struct{ *pebble.Iterator }

func pebbleIterate(r pebble.Reader, lower, upper []byte) (rowstore.Iterator, error) {
	it, err := r.NewIter(iterOptions(lower, upper))
	if err != nil {
		return nil, err
	}
	return pebbleIterator{it}, nil
}

// Reset sets other bounds; an iterator over a batch sees its writes so far.
func (i pebbleIterator) Reset(lower, upper []byte) { i.SetOptions(iterOptions(lower, upper)) }

// iterOptions returns the options of an iterator over [lower, upper).
func iterOptions(lower, upper []byte) *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: lower, UpperBound: upper}
}
