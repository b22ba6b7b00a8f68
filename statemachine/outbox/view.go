package outbox

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"iter"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/points"
	"github.com/skerrydb/skerry/statemachine/ordered"
	"github.com/skerrydb/skerry/storage/kv"
)

// An outbox is full at MaxTransfers transfers or MaxBytes of block metadata. The stream's segments are then not compacted until
// there is room. Running jobs can still complete, so an outbox may exceed these limits.
const (
	MaxTransfers = 10_000
	MaxBytes     = 64 << 20
)

// Full reports whether the stream's outbox is full.
func (s Stream) Full() bool { return s.Transfers >= MaxTransfers || s.Bytes >= MaxBytes }

// Position identifies a transfer. Positions are ordered by stream, then by creation. The zero value sorts first, and number 0
// sorts before all transfers of its stream.
type Position struct {
	Stream uint32
	Number uint64
	Tenant string
}

// Entry is a waiting transfer and its position.
type Entry struct {
	Position
	*raftlogv1.Transfer
}

// Watermark holds the issued and finished transfer numbers of a stream and tenant.
type Watermark struct {
	Stream      uint32
	Tenant      string
	Incarnation uint64
	Progress
}

// View reads the outbox in one transaction.
type View struct {
	rows    *kv.Bucket
	bundles *bundles
	// The fields settled and applied are set by WithSettled.
	settled *Settled
	applied uint64
}

// NewView returns a view; the transaction must outlive it.
func NewView(tx *kv.Tx) View { return viewOf(tx.Bucket(rowsName)) }

func viewOf(rows *kv.Bucket) View { return View{rows: rows, bundles: &bundles{rows: rows}} }

// Stream returns the summary of a stream's transfers.
func (v View) Stream(shard uint32) (Stream, error) {
	if v.rows == nil {
		return decodeStream(nil)
	}
	return decodeStream(v.rows.Get(streamKey(tagStream, shard)))
}

// Listed is a stream's summary together with its shard number.
type Listed struct {
	Shard uint32
	Stream
}

// Streams lists the streams that ever created a transfer, in point order.
func (v View) Streams() iter.Seq2[Listed, error] {
	return func(yield func(Listed, error) bool) {
		if v.rows == nil {
			return
		}
		cursor := v.rows.PrefixCursor([]byte{tagStream})
		defer cursor.Release()
		// These rows change with every transfer, and cursor.Next would step over all recently overwritten versions of a row. A seek
		// is faster.
		for k, stored := cursor.First(); k != nil; k, stored = cursor.Seek(append(k[:len(k):len(k)], 0)) {
			shard, rest, err := shardOf(k)
			if err == nil && len(rest) > 0 {
				err = errRow
			}
			listed := Listed{Shard: shard}
			if err == nil {
				listed.Stream, err = decodeStream(stored)
			}
			if !yield(listed, err) || err != nil {
				return
			}
		}
	}
}

// scan iterates over the rows whose keys start with a prefix.
func (v View) scan(prefix []byte) iter.Seq2[[]byte, []byte] {
	return walk(v.rows, nil, func() *kv.Cursor { return v.rows.PrefixCursor(prefix) })
}

// walk iterates over rows, starting at the given key, or at the first row if that key is nil. A key and its value are valid only
// until the next iteration.
func walk(rows *kv.Bucket, from []byte, open func() *kv.Cursor) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, stored []byte) bool) {
		if rows == nil {
			return
		}
		cursor := open()
		defer cursor.Release()
		k, stored := cursor.Seek(from)
		for ; k != nil; k, stored = cursor.Next() {
			if !yield(k, stored) {
				return
			}
		}
	}
}

// After lists the positions of the transfers that follow a position, in order.
func (v View) After(after Position) iter.Seq2[Position, error] {
	return func(yield func(Position, error) bool) {
		start := streamKey(tagOrder, after.Stream)
		for stream, err := range v.Streams() {
			if err != nil {
				yield(Position{}, err)
				return
			}
			from := Position{Stream: stream.Shard}
			switch {
			case stream.Transfers == 0:
				continue
			case after == Position{}:
			case stream.Shard == after.Stream:
				from = after
			case bytes.Compare(streamKey(tagOrder, stream.Shard), start) < 0:
				continue
			}
			for at, err := range v.Of(from) {
				if !yield(at, err) || err != nil {
					return
				}
			}
		}
	}
}

// Of is like After, but lists only the transfers of the given position's stream.
func (v View) Of(after Position) iter.Seq2[Position, error] {
	list, err := v.bundles.list(after.Stream)
	if err != nil {
		return func(yield func(Position, error) bool) { yield(Position{}, err) }
	}
	if list != nil {
		return func(yield func(Position, error) bool) { v.bundles.positions(list, after, yield) }
	}
	var from []byte
	if after.Number > 0 {
		from = after.next()
	}
	return order(walk(v.rows, from, func() *kv.Cursor { return v.rows.HeadCursor(streamKey(tagOrder, after.Stream)) }))
}

// next returns the smallest key after a position's row, or nil for the zero position.
func (p Position) next() []byte {
	if p == (Position{}) {
		return nil
	}
	return append(orderKey(p.Stream, p.Number, p.Tenant), 0)
}

func order(rows iter.Seq2[[]byte, []byte]) iter.Seq2[Position, error] {
	return func(yield func(Position, error) bool) {
		for k := range rows {
			at, err := decodeOrder(k)
			if !yield(at, err) || err != nil {
				return
			}
		}
	}
}

func decodeOrder(key []byte) (Position, error) {
	shard, rest, err := shardOf(key)
	if err != nil || len(rest) <= 8 {
		return Position{}, fmt.Errorf("%w: order %x", errRow, key)
	}
	return Position{shard, binary.BigEndian.Uint64(rest), string(rest[8:])}, nil
}

// Get returns the transfer at a position, or an error if there is none.
func (v View) Get(at Position) (*raftlogv1.Transfer, error) {
	transfer, err := v.Find(at)
	if transfer == nil && err == nil {
		err = fmt.Errorf("%w: transfer %d of stream %d to tenant %q is listed, but does not exist", errRow, at.Number, at.Stream, at.Tenant)
	}
	return transfer, err
}

// Find returns the transfer at a position, or nil if none waits there.
func (v View) Find(at Position) (*raftlogv1.Transfer, error) {
	list, err := v.bundles.list(at.Stream)
	if err != nil || v.rows == nil {
		return nil, err
	}
	if list == nil {
		stored := v.rows.Get(entryKey(at.Stream, at.Tenant, at.Number))
		if stored == nil {
			return nil, nil
		}
		return decodeTransfer(stored)
	}
	b, place, err := v.bundles.find(list, at)
	if b == nil {
		return nil, err
	}
	return shareTransfer(b.transfers[place].encoded)
}

// Chain lists a tenant's waiting transfers in a stream, in order.
func (v View) Chain(shard uint32, tenant string) iter.Seq2[Entry, error] {
	if v.rows == nil {
		return func(func(Entry, error) bool) {}
	}
	list, err := v.bundles.list(shard)
	if list != nil {
		return v.bundles.entries(list, shard, tenant)
	}
	var p Progress
	if err == nil {
		p, err = decodeProgress(v.rows.Get(tenantKey(shard, tenant)))
	}
	if err != nil {
		return func(yield func(Entry, error) bool) { yield(Entry{}, err) }
	}
	return chain(v.rows, shard, tenant, p)
}

// chain lists a tenant's waiting transfers in the layout without bundles. It starts after the last finished transfer, because
// stepping over the deleted rows of finished transfers is as slow as stepping over live rows. Most chains have only one transfer.
// That transfer is read by its key, which finds it in the memtable without a search of the store's files.
func chain(rows *kv.Bucket, shard uint32, tenant string, p Progress) iter.Seq2[Entry, error] {
	prefix := chainKey(shard, tenant)
	return func(yield func(Entry, error) bool) {
		if p.Finished == p.Issued {
			return
		}
		if last, alone := onlyTransfer(rows, entryKey(shard, tenant, p.Issued), p.Finished); alone {
			yield(Entry{Position{shard, p.Issued, tenant}, last}, nil)
			return
		}
		for k, stored := range walk(rows, entryKey(shard, tenant, p.Finished+1), func() *kv.Cursor { return rows.PrefixCursor(prefix) }) {
			if len(k) != len(prefix)+8 {
				yield(Entry{}, fmt.Errorf("%w: entry %x", errRow, k))
				return
			}
			transfer, err := decodeTransfer(stored)
			e := Entry{Position{shard, binary.BigEndian.Uint64(k[len(prefix):]), tenant}, transfer}
			if !yield(e, err) || err != nil {
				return
			}
		}
	}
}

// onlyTransfer returns the last transfer of a chain if all earlier ones are finished. It ignores a corrupt row, because the
// caller's fallback scan reports it.
func onlyTransfer(rows *kv.Bucket, key []byte, finished uint64) (last *raftlogv1.Transfer, alone bool) {
	rows.Peek(key, func(stored []byte) {
		var err error
		last, err = decodeTransfer(stored)
		alone = err == nil && last.GetPrevious() == finished
	})
	return last, alone
}

// Watermarks lists a tenant's watermarks in point order. There is one for each stream that lies in the given spans and has ever
// created a transfer to the tenant.
func (v View) Watermarks(spans []*clusterv1.RangeRef, tenant string) iter.Seq2[Watermark, error] {
	return v.WatermarksAt(points.Of(spans), tenant)
}

// WatermarksAt is like Watermarks, but takes the spans as a points.Set. A caller can build that set once and reuse it for many
// tenants.
func (v View) WatermarksAt(in points.Set, tenant string) iter.Seq2[Watermark, error] {
	return func(yield func(Watermark, error) bool) {
		for mark, err := range v.ProgressAt(in, tenant) {
			if err == nil {
				var stream Stream
				stream, err = v.Stream(mark.Stream)
				mark.Incarnation = stream.Incarnation
			}
			if !yield(mark, err) || err != nil {
				return
			}
		}
	}
}

// ProgressAt is like WatermarksAt, but leaves Incarnation unset, which saves reading one row for each stream.
func (v View) ProgressAt(in points.Set, tenant string) iter.Seq2[Watermark, error] {
	return func(yield func(Watermark, error) bool) {
		prefix := ownerKey(tenant)
		for k, stored := range v.scan(prefix) {
			shard, rest, err := shardOf(k[len(prefix)-1:])
			if err == nil && len(rest) > 0 {
				err = errRow
			}
			if err == nil && !in.Has(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(shard)) {
				continue
			}
			mark := Watermark{Stream: shard, Tenant: tenant}
			if err == nil {
				mark.Progress, err = v.progressOf(shard, tenant, stored)
			}
			if !yield(mark, err) || err != nil {
				return
			}
		}
	}
}

// progressOf decodes the row of a stream and tenant, with or without bundles.
func (v View) progressOf(shard uint32, tenant string, row []byte) (p Progress, err error) {
	if len(row) != bundledPairBytes {
		return decodeProgress(row)
	}
	p.Issued = binary.BigEndian.Uint64(row)
	p.Finished, err = v.finished(shard, tenant, p.Issued)
	return p, err
}

// decodePairKey is the inverse of pairKey.
func decodePairKey(key []byte) (shard uint32, tenant string, err error) {
	tenant, rest, ok := ordered.Cut(key[1:])
	if !ok || len(rest) != streamSize-1 {
		return 0, "", fmt.Errorf("%w: tenant %x", errRow, key)
	}
	return binary.BigEndian.Uint32(rest[8:]), tenant, nil
}
