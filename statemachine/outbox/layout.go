package outbox

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/points"
	"github.com/skerrydb/skerry/storage/kv"
)

// layout is the way in which a stream stores its waiting transfers: in bundles (jobList), in a row each (rowLayout), or in rows
// that may refer to the index (indexedLayout). This file chooses the layout, and handles the rows that the layouts share.
type layout interface {
	// These methods implement View.Of, View.Find, View.Chain and View.Blocks.
	positions(after Position, yield func(Position, error) bool)
	find(at Position) (*raftlogv1.Transfer, error)
	entries(shard uint32, tenant string) iter.Seq2[Entry, error]
	blocks(ctx context.Context, from index.Reader, e Entry) ([][]byte, error)
	// These methods implement Writer.Issue, Writer.Check and Writer.Finish. The method put replaces a transfer.
	issue(w *Writer, at Position, transfer *raftlogv1.Transfer) error
	check(at Position) (news bool, err error)
	finish(w *Writer, stream *Stream, last Position) (blocks []string, err error)
	put(w *Writer, at Position, transfer *raftlogv1.Transfer) error
}

// rowKinds lists the rows of all layouts, in the order in which Check must see them.
var rowKinds = []struct {
	tag      byte
	check    func(c *checker, key, stored []byte) error
	describe func(key, stored []byte) (keyText, valueText string, err error)
}{
	{tagJobs, (*checker).jobList, describeJobList},
	{tagBundle, (*checker).bundle, describeBundle},
	{tagEntry, (*checker).entry, describeEntry},
	{tagOrder, (*checker).order, describeOrder},
	{tagStream, (*checker).stream, describeStream},
	{tagTenant, (*checker).tenant, describeTenant},
	{tagOwner, (*checker).owner, describeOwner},
}

// layouts holds what the layouts have read and changed in one transaction.
type layouts struct {
	bundles bundles
	single  rowLayout
}

func newLayouts(rows *kv.Bucket, writes bool) *layouts {
	return &layouts{bundles{rows: rows, writes: writes}, rowLayout{rows: rows}}
}

// layoutOf returns a stream's layout. Any stream without bundles may still have transfers of data formats 1 and 2.
func (s *layouts) layoutOf(shard uint32) (layout, error) {
	if s == nil { // the zero View is an empty outbox
		return &rowLayout{}, nil
	}
	list, err := s.bundles.list(shard)
	if list == nil {
		return indexedLayout{&s.single}, err
	}
	return list, nil
}

// open returns a stream's buffered row and its layout.
func (w *Writer) open(shard uint32) (*Stream, layout, error) {
	stream, streamErr := w.stream(shard)
	l, err := w.layoutOf(shard)
	return stream, l, cmp.Or(streamErr, err)
}

func (w *Writer) flushLayouts() error { return errors.Join(w.flushBundles(), w.single.flush()) }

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
	err = w.single.flush()
	if err != nil {
		return err
	}
	list = &jobList{cache: &w.bundles, settled: stream.Last}
	w.bundles.lists[shard] = list
	w.changeList(shard, list)
	return nil
}

// issued returns the number of the last transfer that a stream has issued to a tenant. It is for streams that use bundles. The
// second return value is true if the stream-tenant pair still has the two rows ('t' and 'w') of earlier data formats.
func (s *bundles) issued(key []byte) (number uint64, legacy bool, err error) {
	s.rows.Peek(key, func(row []byte) {
		legacy = len(row) == 16
		if !legacy && len(row) != bundledPairBytes {
			err = fmt.Errorf("%w: pair %x", errRow, key)
			return
		}
		number = binary.BigEndian.Uint64(row)
	})
	return number, legacy, err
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

// progressOf returns the last issued and last finished transfer numbers from the row of a stream and tenant, in any layout.
func (v View) progressOf(shard uint32, tenant string, row []byte) (p Progress, err error) {
	if len(row) != bundledPairBytes {
		return decodeProgress(row)
	}
	p.Issued = binary.BigEndian.Uint64(row)
	p.Finished, err = v.finished(shard, tenant, p.Issued)
	return p, err
}

// WatermarksOfStreams lists the issued and finished transfer numbers of each stream and tenant, for the streams at the given hash
// positions. It skips other streams, whose rows may be incomplete during a move.
func (v View) WatermarksOfStreams(in points.Set) iter.Seq2[Watermark, error] {
	return func(yield func(Watermark, error) bool) {
		incarnations := map[uint32]uint64{}
		for stream, err := range v.Streams() {
			if err != nil {
				yield(Watermark{}, err)
				return
			}
			if !in.Has(clusterv1.Keyspace_KEYSPACE_STREAM, clusterv1.StreamPoint(stream.Shard)) {
				continue
			}
			incarnations[stream.Shard] = stream.Incarnation
			for k, stored := range v.scan(streamKey(tagTenant, stream.Shard)) {
				progress, err := decodeProgress(stored)
				if !yield(Watermark{stream.Shard, string(k[streamSize:]), stream.Incarnation, progress}, err) || err != nil {
					return
				}
			}
		}
		for k, stored := range v.scan([]byte{tagOwner}) {
			if len(stored) != bundledPairBytes {
				continue
			}
			shard, tenant, err := decodePairKey(k)
			mark := Watermark{Stream: shard, Tenant: tenant, Incarnation: incarnations[shard]}
			if err == nil && mark.Incarnation == 0 {
				continue // the stream is not at one of the given points
			}
			if err == nil {
				mark.Progress, err = v.progressOf(shard, tenant, stored)
			}
			if !yield(mark, err) || err != nil {
				return
			}
		}
	}
}

// PointTags returns the sorted tags of the rows that are keyed by a stream's position in the hash space. A tag is the first byte of a key, and
// here the position follows it. All other rows can be derived from these rows, except those for which BundledPair returns true.
func PointTags() []byte { return []byte{tagBundle, tagJobs, tagEntry, tagOrder, tagStream, tagTenant} }

// Install stores a row that was copied from another group's outbox, or deletes the row if value is nil. Writers and caches that
// have read the stream are stale afterwards.
func Install(tx *kv.Tx, key, value []byte) error {
	rows, err := tx.CreateBucketIfNotExists(rowsName)
	if err != nil {
		return err
	}
	write := func(key []byte) error {
		if value == nil {
			return rows.Delete(key)
		}
		return rows.Put(key, value)
	}
	if len(key) == 0 || key[0] != tagTenant {
		return write(key)
	}
	shard, tenant, err := shardOf(key)
	if err != nil {
		return err
	}
	second := pairKey(shard, string(tenant))
	if value == nil && len(rows.Get(second)) == bundledPairBytes {
		return write(key) // keep the 'w' row of this stream and tenant: it already has the layout of data format 9
	}
	return errors.Join(write(key), write(second))
}

func (c *checker) owner(k, stored []byte) error {
	shard, tenant, err := decodePairKey(k)
	if err != nil {
		return err
	}
	key := slices.Concat([]byte{tagTenant}, k[len(k)-8-4:], []byte(tenant))
	if len(stored) == bundledPairBytes {
		id, issued := pair{shard, tenant}, binary.BigEndian.Uint64(stored)
		end, waits := c.ends[id]
		delete(c.ends, id)
		if waits && end.to != issued {
			c.fault("chain", "stream %d has issued transfers to tenant %q up to number %d, but the last waiting transfer is %d",
				id.shard, tenant, issued, end.to)
		}
		if c.lists[id.shard] == nil {
			return errNoJobList(id.shard)
		}
		stored = nil // the bundled layout has no second row for a stream and tenant
	}
	if got := c.rows.Get(key); string(got) != string(stored) {
		c.fault("tenants", "the two progress rows of tenant %q differ: %x and %x", tenant, stored, got)
	}
	return nil
}

func describeOwner(key, stored []byte) (keyText, valueText string, err error) {
	shard, tenant, err := decodePairKey(key)
	if err != nil {
		return "", "", err
	}
	keyText = fmt.Sprintf("of tenant %q in stream %d", tenant, shard)
	if len(stored) == bundledPairBytes {
		return keyText, fmt.Sprintf("issued up to %d", binary.BigEndian.Uint64(stored)), nil
	}
	p, err := decodeProgress(stored)
	return keyText, describeProgress(p), err
}
