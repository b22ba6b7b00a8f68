// Package replaced remembers for a day which blocks compaction has replaced. This keeps a repeated AddBlock call from bringing such
// a block back after its tombstone is gone.
//
//	"replaced"        owner | last id (16) → time of the last change (8) | ids (16 each), ascending
//	                  owner                → time of a client's last add (8)
//	"replaced-order"  time (8) | key in "replaced"
//
// An owner is a tenant's data shard or a stream, encoded as keyspace (1) | hash position (8) | shard (4) | length, tenant. Times are
// log time. The rows of an owner hold disjoint intervals of ids, so one seek finds the only row that can have an id.
package replaced

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

var (
	rowsName  = []byte("replaced")
	orderName = []byte("replaced-order")

	errRow = errors.New("replaced: malformed row")
)

// Name returns the name of the bucket whose rows move with a range. Its keys start with the keyspace and a position in the hash space.
func Name() []byte { return rowsName }

const (
	idBytes   = len(ulid.ULID{})
	timeBytes = 8
	// rowIDs is the maximum number of ids in a row.
	rowIDs = 64
)

// Owner is a tenant's shard, or a stream if the tenant is empty.
type Owner struct {
	Tenant string
	Shard  uint32
}

func (o Owner) key() []byte {
	keyspace, point := clusterv1.BlockPoint(o.Tenant, o.Shard)
	b := append(make([]byte, 0, 32+len(o.Tenant)), byte(keyspace))
	b = binary.BigEndian.AppendUint64(b, point)
	b = binary.BigEndian.AppendUint32(b, o.Shard)
	b = binary.AppendUvarint(b, uint64(len(o.Tenant)))
	return append(b, o.Tenant...)
}

// Row lists replaced blocks of one owner. A row without ids records that a client has added a block.
type Row struct {
	Owner
	// IDs holds the sorted ids, 16 bytes each.
	IDs       []byte
	ChangedAt int64
}

// Check returns an error if the row cannot be stored.
func (r Row) Check() error {
	if len(r.IDs)%idBytes != 0 || len(r.IDs) > rowIDs*idBytes {
		return fmt.Errorf("%w: the list of ids has an invalid length of %d bytes", errRow, len(r.IDs))
	}
	if !slices.IsSortedFunc(r.ids(), ulid.ULID.Compare) {
		return fmt.Errorf("%w: the ids are not sorted", errRow)
	}
	return nil
}

func (r Row) ids() []ulid.ULID {
	ids := make([]ulid.ULID, 0, len(r.IDs)/idBytes)
	for id := range slices.Chunk(r.IDs, idBytes) {
		ids = append(ids, ulid.ULID(id))
	}
	return ids
}

// last returns the row's greatest id, or an empty slice if the row has no ids.
func (r Row) last() []byte { return r.IDs[max(0, len(r.IDs)-idBytes):] }

func (r Row) key() []byte { return append(r.Owner.key(), r.last()...) }

func (r Row) value() []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, timeBytes+len(r.IDs)), uint64(r.ChangedAt)), r.IDs...)
}

func orderKey(changedAt int64, key []byte) []byte {
	return append(binary.BigEndian.AppendUint64(make([]byte, 0, timeBytes+len(key)), uint64(changedAt)), key...)
}

// decode returns a row that shares no memory with its key and value.
func decode(key, value []byte) (Row, error) {
	const shardAt, tenantAt = 9, 13
	if len(key) <= tenantAt || len(value) < timeBytes {
		return Row{}, fmt.Errorf("%w %x", errRow, key)
	}
	length, size := binary.Uvarint(key[tenantAt:])
	if size <= 0 || length > uint64(len(key)-tenantAt-size) {
		return Row{}, fmt.Errorf("%w %x", errRow, key)
	}
	row := Row{
		Owner: Owner{Tenant: string(key[tenantAt+size:][:length]), Shard: binary.BigEndian.Uint32(key[shardAt:])},
		IDs:   bytes.Clone(value[timeBytes:]), ChangedAt: int64(binary.BigEndian.Uint64(value)),
	}
	if len(row.IDs)%idBytes != 0 || !bytes.Equal(row.key(), key) {
		return Row{}, fmt.Errorf("%w %x", errRow, key)
	}
	return row, nil
}

// All lists the rows in the order of their last change.
func All(tx *kv.Tx) iter.Seq2[Row, error] {
	return func(yield func(Row, error) bool) {
		rows, order := tx.Bucket(rowsName), tx.Bucket(orderName)
		if rows == nil || order == nil {
			return
		}
		cursor := order.LendingCursor()
		defer cursor.Release()
		for k, _ := cursor.First(); k != nil; k, _ = cursor.Next() {
			key := k[min(timeBytes, len(k)):]
			row, err := Row{}, fmt.Errorf("%w %x: the row is listed in the table replaced-order, but does not exist", errRow, key)
			rows.Peek(key, func(value []byte) { row, err = decode(key, value) })
			if !yield(row, err) || err != nil {
				return
			}
		}
	}
}

// Check reports malformed rows, and rows that do not have exactly one entry in "replaced-order". A row without such an entry would
// never expire.
func Check(tx *kv.Tx, report func(error)) {
	ordered := 0
	for row, err := range All(tx) {
		if err == nil {
			err = row.Check()
		}
		if err != nil {
			report(err)
			return
		}
		ordered++
	}
	stored := 0
	if rows := tx.Bucket(rowsName); rows != nil {
		cursor := rows.LendingCursor()
		defer cursor.Release()
		for k, _ := cursor.First(); k != nil; k, _ = cursor.Next() {
			stored++
		}
	}
	if stored != ordered {
		report(fmt.Errorf("replaced: the table has %d rows, but the table replaced-order has %d", stored, ordered))
	}
}
