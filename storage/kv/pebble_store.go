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
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

// pebbleStore implements rowstore.Store with a Pebble instance.
//
// Engine holds it only as an interface, and no field or method of Engine may name Pebble's store or tables. Go compiles
// the generic code behind such a type again in every package that can reach the type, which takes seconds for each.
type pebbleStore struct {
	*Engine
	pebble       *pebble.DB
	cache        *blockCache
	tableOptions sstable.WriterOptions // options for the tables that a restore builds
}

// View takes a snapshot.
func (s *pebbleStore) View(n rowstore.Namespace) (rowstore.View, error) {
	snap := s.pebble.NewSnapshot()
	return &pebbleView{rows: snap, snap: snap, of: n, cache: s.cache}, nil
}

// Begin starts a batch.
func (s *pebbleStore) Begin(n rowstore.Namespace) (rowstore.Writer, error) {
	return &pebbleWriter{
		pebbleView: pebbleView{rows: s.pebble, of: n},
		store:      s,
		batch:      s.pebble.NewBatch(pebble.WithMaxRetainedSizeBytes(retainedBatchBytes)),
	}, nil
}

// Namespaces lists the namespaces by seeking to the first row of each.
func (s *pebbleStore) Namespaces() ([]uint64, error) {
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
func (s *pebbleStore) Drop(n rowstore.Namespace) error {
	return s.pebble.DeleteRange(n.Lower, n.Upper, pebble.NoSync)
}

// Replace builds tables out of the rows and ingests them.
//
// The tables include a range deletion over the whole namespace. Everything in an ingested table gets the same sequence number,
// which is newer than all existing snapshots. So the deletion covers the old rows but not the new ones, and open readers see no
// change. Pebble's excise operation would remove the old rows more cheaply, but would also remove them from open snapshots.
func (s *pebbleStore) Replace(n rowstore.Namespace, fill func(add func(key, value []byte) error) error, swap func(apply func() error) error) error {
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
	// Flush first. An ingest blocks all commits while it waits for overlapping memtables to be flushed.
	if err := s.flushWithTimeout(); err != nil {
		return fmt.Errorf("kv: restore: %w", err)
	}
	if err := swap(func() error { return s.pebble.Ingest(context.Background(), tables.paths) }); err != nil {
		return fmt.Errorf("kv: restore: %w", err)
	}
	s.cache.fit()
	return nil
}

// flushTimeout is how long a restore waits for a write stall to end.
const flushTimeout = time.Minute

// flushWithTimeout flushes the memtables, but gives up after a timeout. It is meant for callers that hold a lock. During a write
// stall, even the call that starts a flush blocks, and on a full disk that call would block forever.
func (s *pebbleStore) flushWithTimeout() error {
	for deadline := time.Now().Add(flushTimeout); ; time.Sleep(10 * time.Millisecond) {
		switch stalled, failing := s.events.health.writesWait(); {
		case failing != nil:
			return fmt.Errorf("memtables cannot be flushed: %w", failing)
		case !stalled:
			return s.flush()
		case time.Now().After(deadline):
			return fmt.Errorf("memtables were not flushed within %s", flushTimeout)
		}
	}
}

// holdsRows reports whether a namespace has any row.
func (s *pebbleStore) holdsRows(n rowstore.Namespace) (bool, error) {
	it, err := s.pebble.NewIter(iterOptions(n.Lower, n.Upper))
	if err != nil {
		return false, fmt.Errorf("kv: restore: %w", err)
	}
	found := it.First()
	return found, errors.Join(it.Error(), it.Close())
}

// Sync flushes the memtables, or syncs the WAL if there is one.
func (s *pebbleStore) Sync() error {
	if s.opts.Durability != NoWAL {
		return s.pebble.LogData(nil, pebble.Sync)
	}
	return s.flush()
}

// flush flushes the memtables. Pebble retries a failed flush forever, so its blocking Flush might never return. This method
// returns the first failure instead, and may be called again.
func (s *pebbleStore) flush() error {
	failed, end := s.events.flushFailures()
	defer end()
	done, err := s.pebble.AsyncFlush()
	if err != nil {
		return err
	}
	select {
	case <-done:
		s.cache.fit()
		return nil
	case err := <-failed:
		return err
	}
}

// Size estimates the size of the namespace's data in tables on disk.
func (s *pebbleStore) Size(n rowstore.Namespace) (uint64, error) {
	return s.pebble.EstimateDiskUsage(n.Lower, n.Upper)
}

// Close closes Pebble. Without a WAL, unflushed commits are lost.
func (s *pebbleStore) Close() error {
	s.fs.cancelBackoff()
	return errors.Join(s.pebble.Close(), s.fs.free())
}

// pebbleView reads a namespace as of one commit. A reader uses a snapshot. A writer reads the live store, which is safe
// because it is the namespace's only writer.
type pebbleView struct {
	rows pebble.Reader
	snap *pebble.Snapshot // nil for a writer
	of   rowstore.Namespace
	gets getter
	// query is set if the view's misses make the cache grow.
	query bool
	cache *blockCache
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
	// With Pebble's default comparer the prefix is the whole key, so SeekPrefixGE finds only an exact match.
	found = it.SeekPrefixGE(key)
	if found {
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
	it, err := pebbleIterate(v.rows, lower, upper)
	if v.query && err == nil {
		return queryIterator{it.(pebbleIterator), v.cache}, nil
	}
	return it, err
}

// Stable returns false, because the keys and values that Pebble returns are valid only until the iterator moves.
func (v *pebbleView) Stable() bool { return false }

// Close releases the snapshot.
func (v *pebbleView) Close() error {
	return errors.Join(v.gets.close(), v.snap.Close())
}

// getter chooses how to read single committed rows. Reads in ascending key order share an iterator, which keeps its position in
// the tables (0.5 µs per read instead of 1.9 µs). Other reads use Pebble's Get, which stops at the first level that has the row.
//
// But Get ignores the lowest level's Bloom filters, and so decompresses a block for each row that is missing. Before a writer creates a
// bucket, it looks for a bucket and then for a key of that name. Those two reads use the iterator too, which asks all filters.
type getter struct {
	it     *pebble.Iterator
	last   []byte // key of the previous read
	rising int    // how consistently the recent reads were in ascending order; see risingMin
}

// risingMin is the threshold for getter.rising, a score of how ordered the recent reads were. Above the threshold, a getter uses its
// iterator. Each read in ascending key order adds 1 to the score, up to 2*risingMin+1, and any other read subtracts risingMin.
// Random reads therefore rarely use the iterator. After a long series of ascending reads, the score stays high enough for the next
// series to use the iterator from its first read.
const risingMin = 4

// iterator returns the iterator with which to read key, or nil if a plain Get is better.
func (g *getter) iterator(v *pebbleView, key []byte) (*pebble.Iterator, error) {
	if bytes.Compare(g.last, key) < 0 {
		g.rising = min(g.rising+1, 2*risingMin+1)
	} else {
		g.rising = max(g.rising-risingMin, 0)
	}
	writer := v.snap == nil
	creating := writer && (bytes.HasSuffix(key, bucketEnd) || sameName(g.last, key))
	g.last = append(g.last[:0], key...)
	if g.rising <= risingMin && !creating {
		return nil, nil
	}
	if g.it == nil {
		it, err := v.rows.NewIter(&pebble.IterOptions{LowerBound: v.of.Lower, UpperBound: v.of.Upper, UseL6Filters: writer})
		if err != nil {
			return nil, err
		}
		g.it = it
	}
	return g.it, nil
}

// sameName reports whether the second row key has the name of the bucket whose row key is the first.
func sameName(bucket, key []byte) bool {
	return bytes.HasSuffix(bucket, bucketEnd) && len(key) == len(bucket) && bytes.HasPrefix(key, bucket[:len(bucket)-1])
}

func (g *getter) close() error {
	if g.it != nil {
		_ = g.it.Close() // errors were reported when they occurred
		g.it = nil
	}
	return nil
}

// pebbleWriter is a plain batch on top of the committed state. The batch is indexed only when an iterator needs it, so puts
// and point reads do not pay for the index. Indexing from the start would make puts 25% slower, and reading them back 30 to
// 50% slower.
type pebbleWriter struct {
	pebbleView
	store   *pebbleStore
	batch   *pebble.Batch
	indexed bool
	written writeIndex
}

// Get returns a row from the batch, or from the committed state if the batch has not touched the row.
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

// Iterate returns an iterator over the committed rows. Once Order has been called, it also covers the batch's writes.
func (w *pebbleWriter) Iterate(lower, upper []byte) (rowstore.Iterator, error) {
	if w.indexed {
		return pebbleIterate(w.batch, lower, upper)
	}
	return pebbleIterate(w.rows, lower, upper)
}

// Order copies the batch into an indexed batch. It does nothing if the batch is empty or already indexed.
func (w *pebbleWriter) Order() (renewed bool, err error) {
	if w.indexed || w.batch.Empty() {
		return false, nil
	}
	return true, w.index()
}

func (w *pebbleWriter) index() error {
	batch := w.store.pebble.NewIndexedBatch()
	err := batch.Apply(w.batch, nil)
	if err = errors.Join(err, w.batch.Close()); err != nil {
		return fmt.Errorf("kv: index writes: %w", err) // no I/O is involved, so this is a bug in this package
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

// Bytes returns the size of the batch.
func (w *pebbleWriter) Bytes() int { return w.batch.Len() }

// Commit applies the batch.
func (w *pebbleWriter) Commit(sync bool) error {
	w.store.written.Add(uint64(w.batch.Len()))
	if sync {
		return w.batch.Commit(pebble.Sync)
	}
	return w.batch.Commit(pebble.NoSync)
}

// Close frees the batch.
func (w *pebbleWriter) Close() error {
	return errors.Join(w.gets.close(), w.batch.Close())
}

// pebbleIterator iterates over a snapshot, a batch or the live store.
type pebbleIterator struct{ *pebble.Iterator }

func pebbleIterate(r pebble.Reader, lower, upper []byte) (rowstore.Iterator, error) {
	it, err := r.NewIter(iterOptions(lower, upper))
	if err != nil {
		return nil, err
	}
	return pebbleIterator{it}, nil
}

// Reset changes the bounds. An iterator over a batch then sees all of the batch's writes so far.
func (i pebbleIterator) Reset(lower, upper []byte) { i.SetOptions(iterOptions(lower, upper)) }

// iterOptions returns the options of an iterator over [lower, upper).
func iterOptions(lower, upper []byte) *pebble.IterOptions {
	return &pebble.IterOptions{LowerBound: lower, UpperBound: upper}
}
