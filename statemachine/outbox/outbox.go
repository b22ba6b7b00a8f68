// Package outbox stores transfers. A transfer carries a tenant's blocks from the stream whose job made them to the tenant's
// group. It holds the blocks themselves (see Pack), or the ids of blocks in the stream's index (see index.OutboxKey). Queries see
// the blocks as soon as the job has completed.
//
//	"outbox"
//	  'e' point (8) shard (4) tenant, ordered, x (8)   raftlog.v1.Transfer
//	  'q' point (8) shard (4) x (8) tenant             empty; sorts the transfers by creation
//	  's' point (8) shard (4)                          the stream: incarnation, last number issued, totals
//	  't' point (8) shard (4) tenant                   last number issued to the tenant, last one finished
//	  'w' tenant, ordered, point (8) shard (4)         a copy of 't', for queries by tenant
//
// From data format 9 on a stream has these rows in place of 'e', 'q' and 't' (see bundles.go):
//
//	'b' point (8) shard (4) x (8) sixteenth (1)      a bundle: transfers of one job
//	'd' point (8) shard (4)                          the job list: the bundles that exist
//	'w' tenant, ordered, point (8) shard (4)         last number issued to the tenant
//
// The transfers of a stream and tenant form a chain. Each names its predecessor, so that they are accepted once and in order. A
// transfer is finished, and deleted, when its acceptance is acknowledged. The rows of streams and tenants are never deleted.
//
// This package is a part of the Skerry server, and is not meant for other programs. Its released API stays compatible.
package outbox

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/ordered"
	"github.com/skerrydb/skerry/storage/kv"
)

var (
	rowsName = []byte("outbox")

	errRow = errors.New("outbox: malformed row")

	// ErrIncarnation means that an acknowledgement is for another incarnation of the stream.
	ErrIncarnation = errors.New("the acknowledgement is for a different incarnation of the stream (a restore from a backup starts a new incarnation)")
	// ErrNotIssued means that an acknowledgement names a transfer that was never issued.
	ErrNotIssued = errors.New("the acknowledged transfer was never issued")
)

const (
	tagEntry  = 'e'
	tagOrder  = 'q'
	tagStream = 's'
	tagTenant = 't'
	tagOwner  = 'w'
)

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

func tenantKey(shard uint32, tenant string) []byte {
	return append(streamKey(tagTenant, shard), tenant...)
}

func chainKey(shard uint32, tenant string) []byte {
	return ordered.Append(streamKey(tagEntry, shard), tenant)
}

func entryKey(shard uint32, tenant string, x uint64) []byte {
	return binary.BigEndian.AppendUint64(chainKey(shard, tenant), x)
}

func orderKey(shard uint32, x uint64, tenant string) []byte {
	return append(binary.BigEndian.AppendUint64(streamKey(tagOrder, shard), x), tenant...)
}

func ownerKey(tenant string) []byte {
	return ordered.Append(append(make([]byte, 0, streamSize+len(tenant)+2), tagOwner), tenant)
}

func errNoJobList(shard uint32) error {
	return fmt.Errorf("%w: stream %d has bundled transfers, but no job list", errRow, shard)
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

func (p Progress) encode() []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(nil, p.Issued), p.Finished)
}

func decodeProgress(stored []byte) (Progress, error) {
	switch len(stored) {
	case 0:
		return Progress{}, nil
	case 16:
		return Progress{binary.BigEndian.Uint64(stored), binary.BigEndian.Uint64(stored[8:])}, nil
	}
	return Progress{}, errRow
}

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
	rows    *kv.Bucket
	streams table[uint32, Stream]
	pairs   table[pair, Progress]

	bundles        bundles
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
	return &Writer{rows: rows, bundles: bundles{rows: rows, writes: true}}, err
}

// stream returns a stream's buffered row, which the caller may change.
func (w *Writer) stream(shard uint32) (*Stream, error) {
	return w.streams.get(shard, streamKey(tagStream, shard), w.rows, decodeStream)
}

// progress returns the buffered row of a stream and tenant, which the caller may change.
func (w *Writer) progress(shard uint32, tenant string) (*Progress, error) {
	return w.pairs.get(pair{shard, tenant}, tenantKey(shard, tenant), w.rows, decodeProgress)
}

// Flush writes the buffered rows.
func (w *Writer) Flush() error {
	err := w.flushBundles()
	if err != nil {
		return err
	}
	err = w.streams.flush(func(shard uint32, s Stream) error {
		return w.rows.Put(streamKey(tagStream, shard), s.encode())
	})
	if err != nil {
		return err
	}
	return w.pairs.flush(w.putProgress)
}

func (w *Writer) putProgress(p pair, progress Progress) error {
	encoded := progress.encode()
	if err := w.rows.Put(tenantKey(p.shard, p.tenant), encoded); err != nil {
		return err
	}
	return w.rows.Put(pairKey(p.shard, p.tenant), encoded)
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
	stream, err := w.stream(shard)
	if err != nil {
		return err
	}
	stream.Transfers++
	stream.Blocks += uint64(len(transfer.GetBlocks()))
	stream.Bytes += transfer.GetBytes()
	list, err := w.bundles.list(shard)
	if err != nil {
		return err
	}
	if list != nil {
		return w.issueBundled(list, Position{shard, x, tenant}, transfer)
	}
	p, err := w.progress(shard, tenant)
	if err != nil {
		return err
	}
	transfer.Previous = p.Issued
	if err := w.put(entryKey(shard, tenant, x), transfer); err != nil {
		return err
	}
	if err := w.rows.Put(orderKey(shard, x, tenant), nil); err != nil {
		return err
	}
	p.Issued = x
	return nil
}

func (w *Writer) put(key []byte, transfer *raftlogv1.Transfer) error {
	encoded, err := transfer.MarshalVT()
	if err != nil {
		return err
	}
	return w.rows.Put(key, encoded)
}

// Check validates an acknowledgement of a tenant's transfers up to number x. It reports whether any of these transfers is still
// waiting, so that Finish would delete it. It returns ErrIncarnation or ErrNotIssued if the acknowledgement must be refused.
func (w *Writer) Check(shard uint32, incarnation uint64, tenant string, x uint64) (news bool, err error) {
	stream, err := w.stream(shard)
	if err != nil {
		return false, err
	}
	if stream.Incarnation != incarnation {
		return false, fmt.Errorf("%w: stream %d has incarnation %d, not %d", ErrIncarnation, shard, stream.Incarnation, incarnation)
	}
	list, err := w.bundles.list(shard)
	if err != nil {
		return false, err
	}
	if list != nil {
		return w.checkBundled(list, Position{shard, x, tenant})
	}
	p, err := w.progress(shard, tenant)
	if err != nil {
		return false, err
	}
	if x <= p.Finished {
		return false, nil
	}
	if x != p.Issued && w.rows.Get(entryKey(shard, tenant, x)) == nil {
		return false, notIssued(Position{shard, x, tenant}, *p)
	}
	return true, nil
}

// Finish deletes a tenant's transfers up to number x. The caller must have validated x with Check. Finish returns the ids of those
// blocks of the deleted transfers that are stored in the index.
func (w *Writer) Finish(shard uint32, tenant string, x uint64) (blocks []string, err error) {
	stream, err := w.stream(shard)
	if err != nil {
		return nil, err
	}
	list, err := w.bundles.list(shard)
	if err != nil {
		return nil, err
	}
	if list != nil {
		return nil, w.finishBundled(list, stream, Position{shard, x, tenant})
	}
	p, err := w.progress(shard, tenant)
	if err != nil {
		return nil, err
	}
	// Follow the chain backwards from its end. A chain rarely has more than one transfer, so this is cheaper than a seek to its start.
	var inIndex [][]string
	for at := x; at > p.Finished; {
		key := entryKey(shard, tenant, at)
		var transfer *raftlogv1.Transfer
		var packed int
		if !w.rows.Peek(key, func(stored []byte) { transfer, packed, err = raftlogv1.DecodeUnpacked(stored) }) {
			return nil, fmt.Errorf("%w: transfer %d of stream %d to tenant %q is missing", errRow, at, shard, tenant)
		}
		if err != nil {
			return nil, fmt.Errorf("%w: %w", errRow, err)
		}
		if err := errors.Join(w.rows.Delete(key), w.rows.Delete(orderKey(shard, at, tenant))); err != nil {
			return nil, err
		}
		if packed == 0 {
			inIndex = append(inIndex, transfer.GetBlocks())
		}
		stream.forget(uint64(len(transfer.GetBlocks())), transfer.GetBytes())
		at = transfer.GetPrevious()
	}
	for _, some := range slices.Backward(inIndex) {
		blocks = append(blocks, some...)
	}
	p.Finished = max(p.Finished, x)
	return blocks, nil
}
