package queue

import (
	"bytes"
	"encoding/binary"
	"iter"
	"math"

	"github.com/oklog/ulid/v2"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/storage/kv"
)

func (k Key) returnedKey(notBefore int64, first ulid.ULID) []byte {
	b := append(appendTime([]byte{byte(k.Level)}, notBefore), first[:]...)
	b = binary.BigEndian.AppendUint32(b, k.Shard)
	return append(b, k.Tenant...)
}

const returnedFixed = 1 + placeSize + 4

// View reads the queue in one transaction. Its lists are lazy: they cost one seek, plus one step for each row that is consumed.
type View struct{ tx *kv.Tx }

// NewView returns a view; the transaction must outlive it.
func NewView(tx *kv.Tx) View { return View{tx} }

// Waiting summarises a queue that is not empty.
type Waiting struct {
	Key
	// Oldest is the log time at which the oldest block arrived, in Unix nanoseconds.
	Oldest int64
	// Blocks is at least 1.
	Blocks int
}

// Oldest lists the queues of a level, sorted by the arrival of their oldest block, then by data shard and tenant.
func (v View) Oldest(level uint32) iter.Seq2[Waiting, error] {
	return v.From(Waiting{Key: Key{Level: level}, Oldest: math.MinInt64}, false)
}

// FullKeys is like Oldest, but lists only the queues that have at least Full[level] blocks, and whose oldest block arrived at or
// after the given log time.
func (v View) FullKeys(level uint32, from int64) iter.Seq2[Waiting, error] {
	return v.From(Waiting{Key: Key{Level: level}, Oldest: from}, true)
}

// From is like Oldest, or like FullKeys if full is set, but starts at the position of the given queue.
func (v View) From(start Waiting, full bool) iter.Seq2[Waiting, error] {
	first := start.orderKey(start.Oldest)
	if full {
		return v.withHeads(start, heads.FullQueues, v.ordered(fullName, first))
	}
	return v.withHeads(start, heads.AllQueued, v.ordered(oldestName, first))
}

func (v View) ordered(name, first []byte) iter.Seq2[Waiting, error] {
	return func(yield func(Waiting, error) bool) {
		order, blocks := v.tx.Bucket(name), v.tx.Bucket(blocksName)
		if order == nil || blocks == nil {
			return
		}
		cursor := order.HeadCursor(first[:1])
		defer cursor.Release()
		k, _ := cursor.First()
		if bytes.Compare(k, first) < 0 && k != nil {
			k, _ = cursor.Seek(first)
		}
		for ; k != nil; k, _ = cursor.Next() {
			key, oldest, err := decodeOrderKey(k)
			var n numbers
			if err == nil {
				n, err = decodeNumbers(blocks.Get(row(key.prefix(), tagNumbers, nil)))
			}
			if !yield(Waiting{key, oldest, int(n.blocks)}, err) || err != nil {
				return
			}
		}
	}
}

// Blocks lists a key's blocks in order of arrival, starting after a position. The zero Place lists all blocks.
func (v View) Blocks(key Key, after Place) iter.Seq2[Place, error] {
	return func(yield func(Place, error) bool) {
		if v.blocksOfHead(key, after, yield) {
			return
		}
		blocks := v.tx.Bucket(blocksName)
		if blocks == nil {
			return
		}
		prefix := row(key.prefix(), tagBlock, nil)
		first := prefix
		if after != (Place{}) {
			first = after.append(prefix[:len(prefix):len(prefix)])
		} else if n, err := decodeNumbers(blocks.Get(row(key.prefix(), tagNumbers, nil))); err == nil {
			// Start at the oldest queued block, so that the cursor does not step over the deleted rows before it.
			first = appendTime(prefix[:len(prefix):len(prefix)], n.oldest)
		}
		cursor := blocks.PrefixCursor(prefix)
		defer cursor.Release()
		for k, _ := cursor.Seek(first); k != nil; k, _ = cursor.Next() {
			place, err := decodePlace(k[len(prefix):])
			if err == nil && place == after {
				continue
			}
			if !yield(place, err) || err != nil {
				return
			}
		}
	}
}

// Returned is a batch of blocks that a failed job has returned.
type Returned struct {
	Key
	*raftlogv1.BlockBatch
}

// Returned lists the batches of a level by the time they are due, then by their
// first block.
func (v View) Returned(level uint32) iter.Seq2[Returned, error] {
	return func(yield func(Returned, error) bool) {
		order, blocks := v.tx.Bucket(returnedName), v.tx.Bucket(blocksName)
		if order == nil || blocks == nil {
			return
		}
		cursor := order.HeadCursor([]byte{byte(level)})
		defer cursor.Release()
		for k, _ := cursor.First(); k != nil; k, _ = cursor.Next() {
			found, err := decodeReturned(blocks, k)
			if !yield(found, err) || err != nil {
				return
			}
		}
	}
}

func decodeReturned(blocks *kv.Bucket, order []byte) (Returned, error) {
	if len(order) < returnedFixed {
		return Returned{}, errRow
	}
	key := Key{Tenant: string(order[returnedFixed:]), Shard: binary.BigEndian.Uint32(order[returnedFixed-4:]), Level: uint32(order[0])}
	stored := blocks.Get(row(key.prefix(), tagReturned, order[9:9+16]))
	if stored == nil {
		return Returned{}, errRow
	}
	batch := &raftlogv1.BlockBatch{}
	return Returned{key, batch}, batch.UnmarshalVT(stored)
}

// Totals returns the number of waiting blocks at a level.
func (v View) Totals(level uint32) (Totals, error) {
	rows := v.tx.Bucket(totalsName)
	if rows == nil {
		return Totals{}, nil
	}
	totals, err := loadTotals(rows, level)
	if level == heads.Level {
		totals.Blocks += heads.NewView(v.tx).Queued()
	}
	return totals, err
}

// Indexed returns the number of blocks in a queue. It does not count unindexed blocks, which package heads queues.
func (v View) Indexed(key Key) (int, error) { return lenOf(v.tx.Bucket(blocksName), key) }
