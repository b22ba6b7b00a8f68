package outbox

import (
	"encoding/binary"
	"fmt"
	"slices"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/recent"
)

// Bundle makes a stream store its transfers in bundles (see bundles.go). It does nothing while the stream still has waiting
// transfers in the older layout. The switch is permanent, and needs data format 9.
func (w *Writer) Bundle(shard uint32) error {
	list, err := w.bundles.list(shard)
	if list != nil || err != nil {
		return err
	}
	stream, err := w.stream(shard)
	if err != nil || stream.Transfers > 0 {
		return err
	}
	// Flush the buffered rows of the older layout now. Otherwise they would later overwrite the rows of the new layout.
	err = w.pairs.flush(w.putProgress)
	if err != nil {
		return err
	}
	list = &jobList{settled: stream.Last}
	w.bundles.lists[shard] = list
	w.changeList(shard, list)
	return nil
}

func (w *Writer) changeList(shard uint32, list *jobList) {
	if !list.changed {
		list.changed = true
		w.changedLists = append(w.changedLists, shard)
	}
}

func (w *Writer) changeBundle(b *bundle) {
	if !b.changed {
		b.changed = true
		w.changedBundles = append(w.changedBundles, b)
	}
}

// issueBundled adds a transfer to its bundle, and sets the transfer's Previous field to the number of its predecessor.
func (w *Writer) issueBundled(list *jobList, at Position, transfer *raftlogv1.Transfer) error {
	key := pairKey(at.Stream, at.Tenant)
	previous, err := w.lastIssued(at, key)
	if err != nil {
		return err
	}
	var row [bundledPairBytes]byte
	binary.BigEndian.PutUint64(row[:], at.Number)
	err = w.rows.Put(key, row[:])
	if err != nil {
		return err
	}
	transfer.Previous = previous
	return w.putBundled(list, at, transfer)
}

// Issued caches the last transfer numbers that streams have issued to their tenants. Only one writer may use it at a time.
// Discard it if a transaction does not commit, or if a stream moves to or from the group.
type Issued struct{ pairs *recent.Map[pair, uint64] }

// issuedPairs sizes the Issued cache, which holds up to twice this many entries of about 100 bytes.
const issuedPairs = 32 << 10

// NewIssued returns an empty cache.
func NewIssued() *Issued { return &Issued{recent.New[pair, uint64](issuedPairs)} }

// Use gives the writer a cache of issued transfer numbers, which the writer both reads and fills.
func (w *Writer) Use(cache *Issued) {
	cache.pairs.Age()
	w.issued = cache
}

// lastIssued returns the number of the transfer that precedes the given position, for the same stream and tenant. If that stream
// and tenant still have the two rows of an earlier data format, it deletes the 't' row, which data format 9 does not use.
func (w *Writer) lastIssued(next Position, key []byte) (uint64, error) {
	if w.issued == nil {
		w.issued = NewIssued()
	}
	cached := w.issued.pairs.Get(pair{next.Stream, next.Tenant})
	if cached != nil {
		previous := *cached
		*cached = next.Number
		return previous, nil
	}
	previous, legacy, err := w.bundles.issued(key)
	if legacy {
		err = w.rows.Delete(tenantKey(next.Stream, next.Tenant))
	}
	number := next.Number
	w.issued.pairs.Put(pair{next.Stream, next.Tenant}, &number)
	return previous, err
}

// putBundled adds or replaces a transfer.
func (w *Writer) putBundled(list *jobList, at Position, transfer *raftlogv1.Transfer) error {
	encoded, err := transfer.MarshalVT()
	if err != nil {
		return err
	}
	id := bundleID{at.Number, at.Stream, partOf(at.Tenant)}
	if !list.has(id.number, id.part) {
		w.changeList(at.Stream, list)
		list.set(id.number, id.part, true)
		w.bundles.keep(&bundle{id: id})
	}
	b, err := w.bundles.load(id)
	if err != nil {
		return err
	}
	place, found := b.search(at.Tenant)
	if !found {
		b.transfers = slices.Insert(b.transfers, place, bundled{tenant: at.Tenant})
	}
	b.transfers[place].encoded = encoded
	w.changeBundle(b)
	return nil
}

// checkBundled is Check for a stream that uses bundles.
func (w *Writer) checkBundled(list *jobList, at Position) (news bool, err error) {
	b, _, err := w.bundles.find(list, at)
	if b != nil || err != nil {
		return b != nil, err
	}
	_, p, err := w.bundles.chainOf(list, at.Stream, at.Tenant)
	if err == nil && at.Number > p.Finished {
		err = notIssued(at, p)
	}
	return false, err
}

func notIssued(at Position, p Progress) error {
	return fmt.Errorf("%w: stream %d, tenant %q, transfer %d (finished up to %d, issued up to %d)",
		ErrNotIssued, at.Stream, at.Tenant, at.Number, p.Finished, p.Issued)
}

// finishBundled removes a transfer and all earlier transfers to the same tenant from their bundles.
func (w *Writer) finishBundled(list *jobList, stream *Stream, at Position) error {
	for {
		b, place, err := w.bundles.find(list, at)
		if b == nil {
			return err
		}
		sum, err := raftlogv1.SummarizeTransfer(b.transfers[place].encoded)
		if err != nil {
			return fmt.Errorf("%w: %w", errRow, err)
		}
		stream.forget(sum.Blocks, sum.Bytes)
		b.transfers = slices.Delete(b.transfers, place, place+1)
		w.changeBundle(b)
		if len(b.transfers) == 0 {
			w.changeList(at.Stream, list)
			list.set(b.id.number, b.id.part, false)
		}
		at.Number = sum.Previous
	}
}

func (w *Writer) flushBundles() error {
	var row []byte
	for _, b := range w.changedBundles {
		var err error
		if len(b.transfers) == 0 {
			err = w.rows.Delete(b.id.key())
		} else {
			row = b.append(row[:0])
			err = w.rows.Put(b.id.key(), row)
		}
		if err != nil {
			return err
		}
		b.changed = false
	}
	for _, shard := range w.changedLists {
		stream, err := w.stream(shard)
		if err != nil {
			return err
		}
		list := w.bundles.lists[shard]
		list.settled, list.changed = stream.Last, false
		if len(list.jobs) > 0 {
			list.settled = list.jobs[0].number - 1
		}
		err = w.rows.Put(streamKey(tagJobs, shard), list.encode())
		if err != nil {
			return err
		}
	}
	w.changedBundles, w.changedLists = nil, nil
	return nil
}
