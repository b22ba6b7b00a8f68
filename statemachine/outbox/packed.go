package outbox

import (
	"context"
	"encoding/binary"
	"fmt"
	"iter"
	"slices"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/points"
)

// packedBlocks is embedded in the layouts whose transfers are packed, which means that they contain their blocks' metadata. The blocks
// wait for only about a second, and creating an index shard for them would cost more than all the other work of completing the job.
type packedBlocks struct{}

func (packedBlocks) blocks(_ context.Context, _ index.Reader, e Entry) ([][]byte, error) {
	return e.GetPacked(), nil
}

// Pack puts a block into a new transfer.
func Pack(transfer *raftlogv1.Transfer, block *metastorev1.BlockMeta) error {
	encoded, err := block.MarshalVT()
	if err != nil {
		return err
	}
	PackEncoded(transfer, block, encoded)
	return nil
}

// PackEncoded is like Pack for a block that is already encoded. The transfer keeps a reference to the encoded bytes.
func PackEncoded(transfer *raftlogv1.Transfer, block *metastorev1.BlockMeta, encoded []byte) {
	if len(transfer.Packed) == 0 {
		transfer.MinTime, transfer.MaxTime = block.GetMinTime(), block.GetMaxTime()
	}
	transfer.MinTime, transfer.MaxTime = min(transfer.MinTime, block.GetMinTime()), max(transfer.MaxTime, block.GetMaxTime())
	transfer.Blocks, transfer.Packed = append(transfer.Blocks, block.GetId()), append(transfer.Packed, encoded)
	transfer.Bytes += uint64(len(encoded))
}

// Unpack decodes and validates the blocks of a packed transfer. It returns no blocks for other transfers.
func Unpack(transfer *raftlogv1.Transfer) ([]*metastorev1.BlockMeta, error) {
	blocks := make([]*metastorev1.BlockMeta, len(transfer.GetPacked()))
	for i, encoded := range transfer.GetPacked() {
		blocks[i] = &metastorev1.BlockMeta{}
		err := blocks[i].UnmarshalVT(encoded)
		if err == nil {
			err = metastorev1.ValidateBlock(blocks[i])
		}
		if err != nil {
			return nil, fmt.Errorf("%w: packed block: %w", errRow, err)
		}
	}
	return blocks, nil
}

// Packed lists, in order, those of a tenant's waiting transfers in a stream that contain their blocks' metadata.
func (v View) Packed(shard uint32, tenant string) iter.Seq2[Entry, error] {
	return func(yield func(Entry, error) bool) {
		for entry, err := range v.Chain(shard, tenant) {
			if err == nil && len(entry.GetPacked()) == 0 {
				continue
			}
			if !yield(entry, err) || err != nil {
				return
			}
		}
	}
}

// Tenants lists the tenants that have blocks waiting in packed transfers. It looks only at the streams whose points are in the
// given set, and may list a tenant once for each stream that has such blocks.
func (v View) Tenants(in points.Set) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		var waiting uint64
		for s, err := range v.Streams() {
			if err != nil {
				yield("", err)
				return
			}
			if s.Transfers == 0 || !in.Has(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(s.Shard)) {
				continue
			}
			waiting += s.Transfers
			if waiting > ScanMax {
				v.tenantsOfPairs(in, yield)
				return
			}
			known := map[string]bool{}
			for at, err := range v.Of(Position{Stream: s.Shard}) {
				if err == nil && known[at.Tenant] {
					continue
				}
				if err == nil {
					known[at.Tenant] = true
					var packs bool
					if packs, err = v.packs(s.Shard, at.Tenant); err == nil && !packs {
						continue
					}
				}
				if !yield(at.Tenant, err) || err != nil {
					return
				}
			}
		}
	}
}

// tenantsOfPairs implements Tenants for large outboxes. It reads the last transfer of each stream and tenant, instead of all transfers.
func (v View) tenantsOfPairs(in points.Set, yield func(string, error) bool) {
	listed := ""
	for key, row := range v.scan([]byte{tagOwner}) {
		shard, tenant, err := decodePairKey(key)
		if err != nil || len(row) < bundledPairBytes {
			yield("", fmt.Errorf("%w: pair %x", errRow, key))
			return
		}
		if tenant == listed || !in.Has(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(shard)) {
			continue
		}
		last, err := v.Find(Position{shard, binary.BigEndian.Uint64(row), tenant}) // in each layout the row starts with the issued number
		packs := len(last.GetPacked()) > 0
		if last != nil && !packs {
			packs, err = v.packs(shard, tenant)
		}
		if !packs && err == nil {
			continue
		}
		listed = tenant
		if !yield(tenant, err) || err != nil {
			return
		}
	}
}

// packs reports whether a tenant has packed blocks waiting in a stream. A transfer can be empty after a deletion.
func (v View) packs(shard uint32, tenant string) (bool, error) {
	for _, err := range v.Packed(shard, tenant) {
		return err == nil, err
	}
	return false, nil
}

// ForgetPacked applies a tenant's deletion to its packed transfers. It removes the blocks that were created up to the cutoff time,
// and returns them. It skips transfers whose jobs already knew of this deletion. The parameter budget points to the number of
// transfers that may still be changed, and is counted down. The return value done is false if that number reached 0 before all
// blocks were removed.
func (w *Writer) ForgetPacked(shard uint32, tenant string, until uint64, budget *int) (gone []*metastorev1.BlockMeta, done bool, err error) {
	stream, l, err := w.open(shard)
	if err != nil {
		return nil, false, err
	}
	var changed []Entry
	done = true
	for e, err := range l.entries(shard, tenant) {
		if err != nil {
			return nil, false, err
		}
		if e.GetDeletedUntil() >= until {
			continue
		}
		left, old, err := divide(e.Transfer, until)
		if err != nil {
			return nil, false, err
		}
		if len(old) == 0 {
			continue
		}
		if *budget <= 0 {
			done = false
			break
		}
		*budget--
		stream.Blocks -= uint64(len(old))
		stream.Bytes -= e.GetBytes() - left.GetBytes()
		gone, changed = append(gone, old...), append(changed, Entry{e.Position, left})
	}
	for _, e := range changed {
		if err := l.put(w, e.Position, e.Transfer); err != nil {
			return nil, false, err
		}
	}
	return gone, done, nil
}

// divide splits a packed transfer at a cutoff time. It returns a transfer with the newer blocks, and a list of the older blocks.
func divide(transfer *raftlogv1.Transfer, until uint64) (left *raftlogv1.Transfer, old []*metastorev1.BlockMeta, err error) {
	isOld := func(text string) bool {
		id, err := ulid.ParseStrict(text)
		return err != nil || id.Time() <= until
	}
	if !slices.ContainsFunc(transfer.GetBlocks(), isOld) {
		return transfer, nil, nil // the common case needs no decoding
	}
	blocks, err := Unpack(transfer)
	if err != nil {
		return nil, nil, err
	}
	left = &raftlogv1.Transfer{Previous: transfer.GetPrevious(), MadeAt: transfer.GetMadeAt(), DeletedUntil: transfer.GetDeletedUntil()}
	for _, block := range blocks {
		if isOld(block.GetId()) { // Unpack has validated the id
			old = append(old, block)
			continue
		}
		if err := Pack(left, block); err != nil {
			return nil, nil, err
		}
	}
	return left, old, nil
}

// Waiting returns the streams in a span that have waiting transfers to a tenant.
func (w *Writer) Waiting(span *clusterv1.RangeRef, tenant string) (streams []uint32, err error) {
	if err := w.Flush(); err != nil {
		return nil, err
	}
	for mark, err := range viewOf(w.rows).Watermarks([]*clusterv1.RangeRef{span}, tenant) {
		if err != nil {
			return nil, err
		}
		if mark.Issued != mark.Finished {
			streams = append(streams, mark.Stream)
		}
	}
	return streams, nil
}
