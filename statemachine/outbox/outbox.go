// Package outbox stores transfers. A transfer carries a tenant's blocks from the stream whose job made them to the tenant's group.
// Queries see the blocks as soon as the job has completed. Every stream has the rows below, plus the rows that hold its transfers (see
// layout.go). A point is a position in the hash space.
//
//	"outbox"
//	  's' point (8) shard (4)                          the stream: incarnation, last number issued, totals
//	  'w' tenant, ordered, point (8) shard (4)         the transfer numbers of the stream and tenant, for queries by tenant
//
// The transfers of a stream and tenant form a chain. Each names its predecessor, so that they are accepted once and in order. A
// transfer is finished, and deleted, when its acceptance is acknowledged. The rows of streams and tenants are never deleted.
package outbox

import (
	"encoding/binary"
	"errors"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/ordered"
	"github.com/skerrydb/skerry/storage/kv"
)

var (
	rowsName = []byte("outbox")

	errRow = errors.New("outbox: malformed row")

	// ErrIncarnation means that an acknowledgement is for another incarnation of the stream.
	ErrIncarnation = errors.New("the acknowledgement is for a different incarnation of the stream (a restore from a backup starts a new incarnation)")
	// ErrNotIssued means that an acknowledgement names a transfer that was never issued.
	ErrNotIssued = errors.New("the acknowledged transfer was never issued")
	// ErrBroken means that the blocks of one transfer cannot be read. Other transfers are not affected.
	ErrBroken = errors.New("the transfer is corrupt: inspect the store")
)

const tagStream, tagOwner = 's', 'w'

// Name returns the name of the table's bucket.
func Name() []byte { return rowsName }

// PairTag is the first byte of the keys that start with a tenant.
const PairTag = tagOwner

// HotRows returns the rows that the store should cache. Queries and polls read each stream's summary and job list. A bundle is read
// at least three times within a second of being written.
func HotRows() (rows []kv.Rows) {
	for _, tag := range []byte{tagStream, tagJobs, tagBundle} {
		rows = append(rows, kv.Rows{Bucket: rowsName, Prefix: []byte{tag}})
	}
	return rows
}

// streamSize is the length of a key's tag, point and shard.
const streamSize = 1 + 8 + 4

func streamKey(tag byte, shard uint32) []byte {
	b := append(make([]byte, 0, 48), tag) // with spare capacity for the rest of most keys
	b = binary.BigEndian.AppendUint64(b, clusterv1.StreamPoint(shard))
	return binary.BigEndian.AppendUint32(b, shard)
}

func ownerKey(tenant string) []byte {
	return ordered.Append(append(make([]byte, 0, streamSize+len(tenant)+2), tagOwner), tenant)
}

// pairKey returns the key of the row that holds the transfer numbers of a stream and tenant. Queries scan these rows by tenant.
func pairKey(shard uint32, tenant string) []byte {
	key := binary.BigEndian.AppendUint64(ownerKey(tenant), clusterv1.StreamPoint(shard))
	return binary.BigEndian.AppendUint32(key, shard)
}

// decodePairKey is the inverse of pairKey.
func decodePairKey(key []byte) (shard uint32, tenant string, err error) {
	tenant, rest, ok := ordered.Cut(key[1:])
	if !ok || len(rest) != streamSize-1 {
		return 0, "", fmt.Errorf("%w: tenant %x", errRow, key)
	}
	return binary.BigEndian.Uint32(rest[8:]), tenant, nil
}

// shardOf decodes the stream at the start of a key, and returns the rest of the key.
func shardOf(key []byte) (shard uint32, rest []byte, err error) {
	if len(key) < streamSize {
		return 0, nil, errRow
	}
	shard = binary.BigEndian.Uint32(key[1+8:])
	if binary.BigEndian.Uint64(key[1:]) != clusterv1.StreamPoint(shard) {
		return 0, nil, fmt.Errorf("%w: the row of stream %d has the wrong hash in its key", errRow, shard)
	}
	return shard, key[streamSize:], nil
}

// Progress holds the last issued and the last finished transfer number of a stream and tenant.
type Progress struct{ Issued, Finished uint64 }

// Stream summarises a stream's transfers to all tenants.
type Stream struct {
	// Incarnation starts at 1, and grows when the stream is restored from a backup.
	Incarnation uint64
	// Last is the last transfer number that the stream has issued.
	Last uint64
	// Transfers and Blocks count the waiting transfers and their blocks. Bytes is the size of the blocks' metadata.
	Transfers, Blocks, Bytes uint64
}

func (s Stream) encode() []byte {
	var b []byte
	for _, word := range []uint64{s.Incarnation, s.Last, s.Transfers, s.Blocks, s.Bytes} {
		b = binary.BigEndian.AppendUint64(b, word)
	}
	return b
}

func decodeStream(stored []byte) (Stream, error) {
	word := func(i int) uint64 { return binary.BigEndian.Uint64(stored[8*i:]) }
	switch len(stored) {
	case 0:
		return Stream{Incarnation: 1}, nil
	case 5 * 8:
		return Stream{word(0), word(1), word(2), word(3), word(4)}, nil
	}
	return Stream{}, errRow
}

// forget subtracts a transfer from the totals.
func (s *Stream) forget(blocks, bytes uint64) {
	s.Transfers--
	s.Blocks -= blocks
	s.Bytes -= bytes
}

func decodeTransfer(stored []byte) (*raftlogv1.Transfer, error) {
	transfer := &raftlogv1.Transfer{}
	if err := transfer.UnmarshalVT(stored); err != nil {
		return nil, fmt.Errorf("%w: %w", errRow, err)
	}
	return transfer, checkPacked(transfer)
}

func checkPacked(transfer *raftlogv1.Transfer) error {
	packed := len(transfer.Packed)
	if packed > 0 && packed != len(transfer.Blocks) {
		return fmt.Errorf("%w: the transfer holds %d packed blocks, but lists %d block ids", errRow, packed, len(transfer.Blocks))
	}
	return nil
}

// Writer changes the outbox in one transaction. Jobs and acknowledgements cover many tenants at once, so the rows of streams and
// of stream-tenant pairs are buffered and written once, in Flush.
type Writer struct {
	*layouts
	rows    *kv.Bucket
	streams table[uint32, Stream]

	issued         *Issued
	changedLists   []uint32
	changedBundles []*bundle
}

// pair is a stream and a tenant.
type pair struct {
	shard  uint32
	tenant string
}

// table buffers decoded rows, in the order of their first use.
type table[K, T comparable] struct {
	known map[K]*known[K, T]
	order []*known[K, T]
}

// known holds a row's stored value and the value that Flush will write.
type known[K, T comparable] struct {
	key         K
	stored, now T
}

// get returns a row's buffered value, which the caller may change. It reads the row on first use.
func (t *table[K, T]) get(key K, row []byte, rows *kv.Bucket, decode func([]byte) (T, error)) (*T, error) {
	if k := t.known[key]; k != nil {
		return &k.now, nil
	}
	stored, err := decode(rows.Get(row))
	if err != nil {
		return nil, err
	}
	if t.known == nil {
		t.known = map[K]*known[K, T]{}
	}
	k := &known[K, T]{key, stored, stored}
	t.known[key], t.order = k, append(t.order, k)
	return &k.now, nil
}

// flush calls write for each changed row.
func (t *table[K, T]) flush(write func(key K, now T) error) error {
	for _, k := range t.order {
		if k.now != k.stored {
			if err := write(k.key, k.now); err != nil {
				return err
			}
			k.stored = k.now
		}
	}
	return nil
}

// NewWriter returns a writer for a writable transaction. Call Flush before it commits.
func NewWriter(tx *kv.Tx) (*Writer, error) {
	rows, err := tx.CreateBucketIfNotExists(rowsName)
	return &Writer{rows: rows, layouts: newLayouts(rows, true)}, err
}

// stream returns a stream's buffered row, which the caller may change.
func (w *Writer) stream(shard uint32) (*Stream, error) {
	return w.streams.get(shard, streamKey(tagStream, shard), w.rows, decodeStream)
}

// Flush writes the buffered rows.
func (w *Writer) Flush() error {
	if err := w.flushLayouts(); err != nil {
		return err
	}
	return w.streams.flush(func(shard uint32, s Stream) error { return w.rows.Put(streamKey(tagStream, shard), s.encode()) })
}

// Next allocates a stream's next transfer number. All transfers of one job share that number.
func (w *Writer) Next(shard uint32) (uint64, error) {
	stream, err := w.stream(shard)
	if err != nil {
		return 0, err
	}
	stream.Last++
	return stream.Last, nil
}

// Issue appends a transfer to a tenant's chain, and sets its Previous field. The transfer must have blocks.
func (w *Writer) Issue(shard uint32, tenant string, x uint64, transfer *raftlogv1.Transfer) error {
	stream, l, err := w.open(shard)
	if err != nil {
		return err
	}
	stream.Transfers++
	stream.Blocks += uint64(len(transfer.GetBlocks()))
	stream.Bytes += transfer.GetBytes()
	return l.issue(w, Position{shard, x, tenant}, transfer)
}

func notIssued(at Position, p Progress) error {
	return fmt.Errorf("%w: stream %d, tenant %q, transfer %d (finished up to %d, issued up to %d)",
		ErrNotIssued, at.Stream, at.Tenant, at.Number, p.Finished, p.Issued)
}

// Check validates an acknowledgement of a tenant's transfers up to number x. It reports whether any of these transfers is still
// waiting, so that Finish would delete it. It returns ErrIncarnation or ErrNotIssued if the acknowledgement must be refused.
func (w *Writer) Check(shard uint32, incarnation uint64, tenant string, x uint64) (news bool, err error) {
	stream, l, err := w.open(shard)
	if err != nil {
		return false, err
	}
	if stream.Incarnation != incarnation {
		return false, fmt.Errorf("%w: stream %d has incarnation %d, not %d", ErrIncarnation, shard, stream.Incarnation, incarnation)
	}
	return l.check(Position{shard, x, tenant})
}

// Finish deletes a tenant's transfers up to number x. The caller must have validated x with Check. Finish returns the ids of those
// blocks of the deleted transfers that are stored in the index.
func (w *Writer) Finish(shard uint32, tenant string, x uint64) (blocks []string, err error) {
	stream, l, err := w.open(shard)
	if err != nil {
		return nil, err
	}
	return l.finish(w, stream, Position{shard, x, tenant})
}
