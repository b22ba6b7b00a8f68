package boltrows

import (
	"bytes"
	"errors"
	"io"

	bolt "go.etcd.io/bbolt"

	"github.com/skerrydb/skerry/storage/kv/rowstore"
)

// view wraps a bbolt transaction.
type view struct {
	store  *Store
	file   *file
	tx     *bolt.Tx
	bucket *bolt.Bucket
	// writes counts the writes. Iterators check it, because any write invalidates a bbolt cursor.
	writes uint64
	bytes  int
}

func (s *Store) view(id uint64) (*view, error) { return s.begin(id, false) }

func (s *Store) begin(id uint64, writable bool) (*view, error) {
	f, err := s.use(id)
	if err != nil {
		return nil, err
	}
	tx, err := f.db.Begin(writable)
	if err != nil {
		return nil, errors.Join(err, s.releaseFile(f))
	}
	return &view{store: s, file: f, tx: tx, bucket: tx.Bucket(rowsName)}, nil
}

// View starts a read transaction.
func (s *Store) View(n rowstore.Namespace) (rowstore.View, error) {
	v, err := s.view(n.ID)
	if err != nil {
		return nil, err
	}
	return v, nil
}

// Begin starts a write transaction.
func (s *Store) Begin(n rowstore.Namespace) (rowstore.Writer, error) {
	v, err := s.begin(n.ID, true)
	if err != nil {
		return nil, err
	}
	return v, nil
}

// Get returns a row.
func (v *view) Get(key []byte) (value []byte, held io.Closer, found bool, err error) {
	value = v.bucket.Get(key)
	return value, nil, value != nil, nil
}

// Iterate returns an iterator.
func (v *view) Iterate(lower, upper []byte) (rowstore.Iterator, error) {
	return &iterator{view: v, cursor: v.bucket.Cursor(), lower: lower, upper: upper}, nil
}

// Stable returns true: bbolt's memory lives as long as the transaction.
func (v *view) Stable() bool { return true }

// Close ends the transaction.
func (v *view) Close() error {
	var err error
	if v.tx != nil {
		err = v.tx.Rollback()
	}
	return errors.Join(err, v.store.releaseFile(v.file))
}

// Set writes a row.
func (v *view) Set(key, value []byte) error {
	v.wrote(key, value)
	return put(v.bucket, key, value)
}

// Delete deletes a row.
func (v *view) Delete(key []byte) error {
	v.wrote(key, nil)
	return v.bucket.Delete(key)
}

// DeleteRange deletes the rows one by one, because bbolt has no range deletion.
func (v *view) DeleteRange(lower, upper []byte) error {
	v.wrote(lower, upper)
	var keys [][]byte
	cursor := v.bucket.Cursor()
	for key, _ := cursor.Seek(lower); key != nil && bytes.Compare(key, upper) < 0; key, _ = cursor.Next() {
		keys = append(keys, key)
	}
	for _, key := range keys {
		if err := v.bucket.Delete(key); err != nil {
			return err
		}
	}
	return nil
}

func (v *view) wrote(key, value []byte) {
	v.writes++
	v.bytes += len(key) + len(value)
}

// Bytes returns the number of bytes written so far.
func (v *view) Bytes() int { return v.bytes }

// Order does nothing, because bbolt's cursors already see all writes.
func (v *view) Order() (renewed bool, err error) { return false, nil }

// Commit commits the bbolt transaction.
func (v *view) Commit(sync bool) error {
	v.file.db.NoSync = !sync // no race: only the single writer reads NoSync
	tx := v.tx
	v.tx = nil
	return tx.Commit()
}

// iterator wraps a bbolt cursor, and seeks back to its position after a write.
type iterator struct {
	*view
	cursor       *bolt.Cursor
	lower, upper []byte
	key, value   []byte
	seen         uint64 // value of view.writes when the cursor was last positioned
}

// First goes to the first row.
func (i *iterator) First() bool { return i.SeekGE(i.lower) }

// Last goes to the last row.
func (i *iterator) Last() bool { return i.SeekLT(i.upper) }

// Next goes to the next row.
func (i *iterator) Next() bool {
	if i.seen == i.writes {
		return i.take(i.cursor.Next())
	}
	i.seen = i.writes
	key, value := i.cursor.Seek(i.key)
	if bytes.Equal(key, i.key) {
		key, value = i.cursor.Next()
	}
	return i.take(key, value)
}

// Prev goes to the row before.
func (i *iterator) Prev() bool {
	if i.seen == i.writes {
		return i.take(i.before(i.key))
	}
	return i.SeekLT(i.key)
}

// SeekGE moves to the first row at or after key.
func (i *iterator) SeekGE(key []byte) bool {
	if bytes.Compare(key, i.lower) < 0 {
		key = i.lower
	}
	i.seen = i.writes
	return i.take(i.cursor.Seek(key))
}

// SeekLT moves to the last row before key.
func (i *iterator) SeekLT(key []byte) bool {
	if bytes.Compare(key, i.upper) > 0 {
		key = i.upper
	}
	i.seen = i.writes
	if found, _ := i.cursor.Seek(key); found == nil {
		if found, value := i.cursor.Last(); found != nil {
			return i.take(found, value)
		}
	}
	return i.take(i.before(key))
}

// before moves the cursor to the last row before key.
func (i *iterator) before(key []byte) (found, value []byte) {
	for {
		found, value = i.cursor.Prev()
		if found != nil || i.writes == 0 {
			return found, value
		}
		// A nil result does not prove that there is no earlier row: bbolt's Prev also returns nil at a page that this transaction
		// has emptied. So check the bucket's first row.
		if first, _ := i.bucket.Cursor().First(); first == nil || bytes.Compare(first, key) >= 0 {
			return nil, nil
		}
	}
}

// take makes the given row the current one, and reports false if it is out of bounds.
func (i *iterator) take(key, value []byte) bool {
	if key == nil || bytes.Compare(key, i.lower) < 0 || bytes.Compare(key, i.upper) >= 0 {
		i.key, i.value = nil, nil
		return false
	}
	i.key, i.value = key, value
	return true
}

// Key returns the key of the current row.
func (i *iterator) Key() []byte { return i.key }

// ValueAndErr returns the value of the current row.
func (i *iterator) ValueAndErr() ([]byte, error) { return i.value, nil }

// Error always returns nil. When bbolt reads a corrupt file, it panics instead of returning an error.
func (i *iterator) Error() error { return nil }

// Reset changes the iterator's bounds.
func (i *iterator) Reset(lower, upper []byte) {
	i.lower, i.upper, i.key, i.value = lower, upper, nil, nil
}

// Close does nothing, because bbolt's cursors hold no resources.
func (i *iterator) Close() error { return nil }
