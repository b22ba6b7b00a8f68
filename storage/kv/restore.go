package kv

import (
	"bytes"
	"io"
)

// Restore atomically and durably replaces the database's contents with a stream written by WriteTo. The reader must end where the
// stream ends. If the stream is truncated or corrupt, the error wraps ErrCorruptStream and nothing changes.
//
// Restore waits for the current write transaction and blocks the next one. Read transactions keep their snapshots, and other
// namespaces are not affected. The database's transaction ID becomes the greater of two values: the ID stored in the stream, and the
// database's previous ID plus one.
func (db *DB) Restore(r io.Reader) error { return db.RestoreAfter(r, nil, nil, nil) }

// RestoreAfter is like Restore, but lets the caller inspect one value before the database is replaced. If the stream has the
// given key in the given top-level bucket, the callback is called with its value. If the callback returns an error, the database
// is left unchanged.
func (db *DB) RestoreAfter(r io.Reader, bucket, key []byte, seen func(value []byte) error) error {
	if db.IsReadOnly() {
		return ErrDatabaseReadOnly
	}
	if !db.gate.enter() {
		return ErrDatabaseNotOpen
	}
	defer db.gate.leave()
	db.ns.writer.Lock()
	defer db.ns.writer.Unlock()
	wanted := appendElement(appendElement(rootPrefix(db.ns.id), bucket, endBucket), key, endKey)
	stream, err := newStreamReader(r)
	if err != nil {
		return err
	}
	txID := max(db.ns.txID+1, stream.txID)
	fill := func(add func(key, value []byte) error) error {
		return stream.fill(db.ns.id, txID, func(key, value []byte) error {
			if seen != nil && bytes.Equal(key, wanted) {
				if err := seen(value); err != nil {
					return err
				}
			}
			return add(key, value)
		})
	}
	if err := db.engine.store.Replace(db.ns.span, fill, db.ns.replaced); err != nil {
		return err
	}
	db.ns.txID = txID
	return nil
}

// fill converts the stream to the rows of a namespace, and passes them to the callback in key order.
func (stream *streamReader) fill(namespace, txID uint64, add func(key, value []byte) error) error {
	meta := metaRow{txID: txID}.encode()
	if err := add(metaKey(namespace), meta[:]); err != nil {
		return err
	}
	prefix := rootPrefix(namespace)
	if stream.rootSequence != 0 {
		row := bucketRow{sequence: stream.rootSequence, nests: true}.encode()
		if err := add(prefix, row[:]); err != nil {
			return err
		}
	}
	depths := []int{len(prefix)}
	for {
		err := stream.next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		switch stream.kind {
		case recordKey:
			err = add(appendElement(prefix, stream.key, endKey), stream.value)
		case recordBucket:
			if len(prefix) > maxHolderBytes {
				return corrupt("buckets are nested too deep: the path has %d bytes", len(prefix))
			}
			row := stream.row.encode()
			prefix = appendElement(prefix, stream.key, endBucket)
			depths = append(depths, len(prefix))
			err = add(prefix, row[:])
		case recordUp:
			depths = depths[:len(depths)-1]
			prefix = prefix[:depths[len(depths)-1]]
		}
		if err != nil {
			return err
		}
	}
}
