package heads

import (
	"bytes"
	"encoding/binary"
	"fmt"

	"github.com/skerrydb/skerry/storage/kv"
)

// Order names a list of heads that is sorted by the time of their oldest queued block, then by shard and tenant.
type Order byte

const (
	// AllQueued lists the heads that have a queued block.
	AllQueued Order = 'o'
	// FullQueues lists the heads that have at least Full queued blocks.
	FullQueues Order = 'f'
)

var orders = [...]Order{AllQueued, FullQueues}

// least returns the minimum number of queued blocks that a head needs to be listed in the order.
func (o Order) least() int {
	if o == FullQueues {
		return Full
	}
	return 1
}

const orderFixed = 1 + 8 + 4

func (o Order) key(oldest int64, pair Pair) []byte {
	key := append(make([]byte, 0, orderFixed+len(pair.Tenant)), byte(o))
	key = binary.BigEndian.AppendUint64(key, uint64(oldest)^(1<<63))
	return append(binary.BigEndian.AppendUint32(key, pair.Shard), pair.Tenant...)
}

func decodeOrderKey(key []byte) (pair Pair, oldest int64, err error) {
	if len(key) <= orderFixed {
		return pair, 0, fmt.Errorf("%w: order %x", errRow, key)
	}
	return Pair{string(key[orderFixed:]), binary.BigEndian.Uint32(key[9:])}, int64(binary.BigEndian.Uint64(key[1:]) ^ (1 << 63)), nil
}

func queuedIn(order *kv.Bucket) uint64 {
	if order == nil {
		return 0
	}
	total := order.Get(queuedKey)
	if len(total) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(total)
}

// Queued returns the number of queued blocks of all heads.
func (v View) Queued() uint64 { return queuedIn(v.tx.Bucket(orderName)) }

// Walk iterates over the heads in an Order. It is a cursor and not an iter.Seq, because package queue merges it with its own
// keys.
type Walk struct {
	cursor *kv.Cursor
	// Valid is false at the end of the order and after an error.
	Valid  bool
	Pair   Pair
	Oldest int64
	Err    error
}

// Walk starts a walk at the first head whose oldest block was queued at or after the given log time. The caller must call Release.
// Of the heads with exactly that time, it leaves out those before the given pair.
func (v View) Walk(order Order, from int64, pair Pair) Walk {
	rows := v.tx.Bucket(orderName)
	if rows == nil {
		return Walk{}
	}
	w := Walk{cursor: rows.HeadCursor([]byte{byte(order)})}
	key, _ := w.cursor.First()
	first := order.key(from, pair)
	if key != nil && bytes.Compare(key, first) < 0 {
		key, _ = w.cursor.Seek(first)
	}
	w.arrive(key)
	return w
}

// Next moves to the next head.
func (w *Walk) Next() {
	key, _ := w.cursor.Next()
	w.arrive(key)
}

func (w *Walk) arrive(key []byte) {
	if key != nil {
		w.Pair, w.Oldest, w.Err = decodeOrderKey(key)
	}
	w.Valid = key != nil && w.Err == nil
}

// Release ends the walk.
func (w *Walk) Release() {
	if w.cursor != nil {
		w.cursor.Release()
	}
}
