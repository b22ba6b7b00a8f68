package queue

import (
	"encoding/binary"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Name returns the name of the main bucket, whose keys start with a keyspace and a hash position. The other buckets are derived from it.
func Name() []byte { return blocksName }

// Install stores a row that was copied from another group's queue, or deletes the row if value is nil.
func (w *Writer) Install(row, value []byte) error {
	key, tag, rest, err := cutRow(row)
	if err != nil {
		return err
	}
	delete(w.fronts, key)
	switch tag {
	case tagNumbers:
		k, err := w.of(key)
		if err != nil {
			return err
		}
		var now numbers
		if value != nil {
			if now, err = decodeNumbers(value); err != nil {
				return err
			}
		}
		return w.change(k, int(now.blocks)-int(k.now.blocks), now.oldest)
	case tagReturned:
		if len(rest) != len(ulid.ULID{}) {
			return errRow
		}
		if err := w.TakeBatch(key, ulid.ULID(rest)); err != nil || value == nil {
			return err
		}
		batch := &raftlogv1.BlockBatch{}
		if err := batch.UnmarshalVT(value); err != nil {
			return err
		}
		return w.Return(key, []ulid.ULID{ulid.ULID(rest)}, batch)
	}
	if value == nil {
		return w.blocks().Delete(row)
	}
	return w.blocks().Put(row, value)
}

// cutRow splits a row's key into its parts.
func cutRow(row []byte) (key Key, tag byte, rest []byte, err error) {
	const fixed = 1 + 8 + 1 + 4
	if len(row) < fixed {
		return key, 0, nil, errRow
	}
	key.Level, key.Shard = uint32(row[9]), binary.BigEndian.Uint32(row[10:])
	length, n := binary.Uvarint(row[fixed:])
	rest = row[fixed+max(n, 0):]
	if n <= 0 || length >= uint64(len(rest)) {
		return key, 0, nil, errRow
	}
	key.Tenant = string(rest[:length])
	keyspace, point := clusterv1.BlockPoint(key.Tenant, key.Shard)
	if key.Level >= Levels || row[0] != byte(keyspace) || binary.BigEndian.Uint64(row[1:]) != point {
		return key, 0, nil, errRow
	}
	return key, rest[length], rest[length+1:], nil
}
