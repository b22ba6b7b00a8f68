package index

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/refusal"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
	"github.com/skerrydb/skerry/storage/kv"
)

// Reader reads the index in one transaction, so all its results come from the same snapshot.
type Reader struct {
	tx    *kv.Tx
	cache *GroupCache
}

// NewReader returns a reader. The transaction must outlive it, and the cache must be the one that the group's writer uses.
func NewReader(tx *kv.Tx, cache *GroupCache) Reader { return Reader{tx, cache} }

// contextInterval is the number of rows that a read handles between two checks of its context. At each check the read also lets
// other work run. The interval is small because rows of large segments are slow to process.
const contextInterval = 16

// ErrTooLarge means that a response exceeds the size that the caller allows.
var ErrTooLarge = refusal.ErrTooLarge

// shardView is one index shard as seen by the reader's transaction.
type shardView struct {
	key ShardKey
	// bucket is nil until rows is called, if the record came from the cache.
	bucket *kv.Bucket
	tx     *kv.Tx
	record Record
	// The field dictionary is set by Reader.openCached. The field terms, the part of the dictionary that this snapshot sees, is set by Reader.loadTerms.
	dictionary *dictionary
	terms      terms
	// front is the cursor that has read the record, or nil. It is kept because the dictionary's rows come right after the record.
	front *rowCursor
	cache *GroupCache
}

func (s *shardView) wrap(err error) error { return wrap(s.key, err) }

// rows returns the shard's bucket.
func (s *shardView) rows() *kv.Bucket {
	if s.bucket == nil {
		s.bucket = s.tx.PresumedBucket(rootName(s.key.Keyspace), s.key.encode())
	}
	return s.bucket
}

// release gives up the cursor that Reader.openCached has left on the record.
func (s *shardView) release() {
	if s.front != nil {
		s.front.cursor.Release()
		s.front = nil
	}
}

// openCached is like open, but reads nothing if the shard has not changed since the last query. Scans of all shards must not use
// it, because they would push the shards of queries out of the cache. The caller must release the view, or reuse it.
func (r Reader) openCached(key ShardKey, into *shardView) (found bool, err error) {
	var room [96]byte
	name := append(key.appendFixed(append(room[:0], byte(key.Keyspace))), key.Tenant...)
	stamp := r.tx.Stamp(rootName(key.Keyspace), name[1:])
	into.release()
	*into = shardView{key: key, tx: r.tx, cache: r.cache}
	if into.dictionary = r.cache.unchanged(name, stamp, &into.record); into.dictionary != nil {
		return true, nil
	}
	if into.rows() == nil {
		return false, nil
	}
	into.front = newRowCursor(into.bucket)
	if into.record, err = DecodeRecord(into.front.get([]byte{tagRecord})); err != nil {
		return false, into.wrap(err)
	}
	into.dictionary = r.cache.opened(string(name), stamp, into.record)
	return true, nil
}

// open reads a shard's record. It returns nil if the shard does not exist.
func (r Reader) open(key ShardKey) (*shardView, error) {
	// Reading the bucket's own row first would double the cost of a scan, and fill the store's cache of rows.
	bucket := r.tx.PresumedBucket(rootName(key.Keyspace), key.encode())
	if bucket == nil {
		return nil, nil
	}
	shard := &shardView{key: key, bucket: bucket}
	err := errRecord
	bucket.Peek([]byte{tagRecord}, func(stored []byte) {
		shard.record, err = DecodeRecord(stored)
	})
	if err != nil && r.tx.BucketAt(rootName(key.Keyspace), key.encode()) == nil {
		return nil, nil
	}
	return shard, shard.wrap(err)
}

// loadTerms loads the shard's strings and series into s.terms, and returns the number of bytes read from the store.
func (r Reader) loadTerms(s *shardView) (int, error) {
	if s.dictionary == nil {
		// The dictionaries of segments are large, and every job of their stream needs them.
		s.dictionary = r.cache.dictionary(shardName(s.key), s.record.Born, s.key.Segments())
	}
	d, read := s.dictionary, 0
	defer s.release()
	if !d.complete(s.record) {
		if s.front == nil {
			s.front = newRowCursor(s.rows())
		}
		var err error
		if read, err = d.extend(s.front, s.record); err != nil {
			return read, s.wrap(err)
		}
		r.cache.grown(shardName(s.key), d)
	}
	s.terms = d.terms(s.record)
	return read, nil
}

// Entries calls fn with the given blocks of one tenant and data shard, encoded as metastore.v1.BlockMeta, in the order of ids.
// It skips unknown IDs, and reads each shard's strings only once. It omits hidden datasets from segments (see Query.Hidden),
// so that compaction drops them.
func (r Reader) Entries(ctx context.Context, tenant string, shardNumber uint32, ids []ulid.ULID, hidden map[string]uint64, fn func([]byte) error) error {
	return r.entries(ctx, ids, hidden, func(id ulid.ULID) ShardKey { return KeyOf(id, tenant, shardNumber) }, fn)
}

func (r Reader) entries(ctx context.Context, ids []ulid.ULID, hidden map[string]uint64, keyOf func(ulid.ULID) ShardKey, fn func([]byte) error) error {
	opened := map[uint64]*exportView{} // keyed by partition; nil if the shard does not exist
	neighbours := len(ids) >= worthWalking && slices.IsSortedFunc(ids, ulid.ULID.Compare)
	leave := func() {}
	defer func() { leave() }()
	for i, id := range ids {
		if i%contextInterval == 0 {
			if err := turn.Await(ctx); err != nil {
				return err
			}
		}
		key := keyOf(id)
		shard, ok := opened[key.Partition]
		if !ok {
			var err error
			if shard, err = r.openExport(key, hidden); err != nil {
				return err
			}
			opened[key.Partition] = shard
			if shard != nil && neighbours {
				leave() // the IDs are sorted, so the previous shard's cursors are no longer needed
				leave = shard.walk()
			}
		}
		if shard == nil {
			continue
		}
		encoded, err := shard.byID(id)
		if err != nil {
			return shard.wrap(err)
		}
		if encoded == nil {
			continue
		}
		if err := fn(encoded); err != nil {
			return err
		}
	}
	return nil
}

// exportView is an index shard whose blocks are read by id and encoded as metastore.v1.BlockMeta.
type exportView struct {
	*shardView
	*exporter
	hidden hidden
	// The function number reads the row that maps a block's ID to its number. The function entry reads the row with the block's
	// entry.
	number, entry func(key []byte) []byte
}

// worthWalking is the minimum number of rows for which a cursor is faster than a separate lookup of each key.
const worthWalking = 6

// walk makes the view read rows with cursors, for IDs in ascending order. That is faster because a job's source blocks are usually
// adjacent. At the first missing ID the view falls back to separate lookups, because a cursor would have to skip all deleted rows
// after that ID.
func (s *exportView) walk() (leave func()) {
	numbers, entries := newRowCursor(s.bucket), newRowCursor(s.bucket)
	s.entry = entries.get
	s.number = func(key []byte) []byte {
		number := numbers.get(key)
		if number == nil {
			s.number, s.entry = s.bucket.Get, s.bucket.Get
		}
		return number
	}
	return func() {
		numbers.cursor.Release()
		entries.cursor.Release()
	}
}

func (r Reader) openExport(key ShardKey, until map[string]uint64) (*exportView, error) {
	shard, err := r.open(key)
	if shard == nil || err != nil {
		return nil, err
	}
	if _, err := r.loadTerms(shard); err != nil {
		return nil, err
	}
	return &exportView{shard, newExporter(shard.terms), shard.hide(until), shard.bucket.Get, shard.bucket.Get}, nil
}

// byID returns a block's encoded metadata, or nil if the block does not exist.
func (s *exportView) byID(id ulid.ULID) ([]byte, error) {
	number := s.number(idKey(id))
	if number == nil {
		return nil, nil
	}
	if len(number) != 4 {
		return nil, fmt.Errorf("%w %s: invalid block number in the ID row", errEntry, id)
	}
	stored := s.entry(numberedKey(tagBlock, binary.BigEndian.Uint32(number)))
	if stored == nil {
		return nil, fmt.Errorf("%w %s: the ID row refers to a missing block", errEntry, id)
	}
	h, err := readHead(stored)
	if err == nil && h.id != id {
		err = fmt.Errorf("%w %s: the ID row refers to block %s", errEntry, id, h.id)
	}
	if err != nil {
		return nil, err
	}
	return s.whole(h, s.hidden)
}

// Tenants returns the tenants that have data in the spans, sorted. The data can be in a tenant's own blocks, or in its datasets in
// segments.
func (r Reader) Tenants(ctx context.Context, spans []*clusterv1.RangeRef) ([]string, error) {
	var found []string
	for _, span := range spans {
		err := ownersAt(r.tx, span, span.Contains, func(owner string) error {
			if owner != "" {
				found = append(found, owner)
			}
			if len(found)%contextInterval == 0 {
				return turn.Await(ctx)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	slices.Sort(found)
	return slices.Compact(found), nil
}

// TenantsOfStreams returns the sorted names of the tenants that have data in the given streams. It takes one pass for all streams.
func (r Reader) TenantsOfStreams(ctx context.Context, streams []uint32) (found []string, err error) {
	if len(streams) == 0 {
		return nil, nil
	}
	wanted := map[uint64]bool{}
	for _, stream := range streams {
		wanted[clusterv1.StreamPoint(stream)] = true
	}
	var looked turn.Counter
	all := &clusterv1.RangeRef{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM}
	err = ownersAt(r.tx, all, func(point uint64) bool { return wanted[point] }, func(owner string) error {
		if owner != "" {
			found = append(found, owner)
		}
		return looked.Step(ctx, contextInterval, nil)
	})
	slices.Sort(found)
	return found, err
}

// hidden maps a deleted tenant to the cutoff time of its deletion. The key is the number of the tenant's name in the shard's
// dictionary. Readers must not see that tenant's datasets in segments created up to the cutoff time.
type hidden map[int32]uint64

// hide translates Query.Hidden to the shard's string numbers. It returns nil unless the shard holds segments.
func (s *shardView) hide(until map[string]uint64) hidden {
	if len(until) == 0 || !s.key.Segments() {
		return nil
	}
	h := hidden{}
	for tenant, moment := range until {
		if number := s.terms.number(tenant); number != absent {
			h[number] = moment
		}
	}
	return h
}

func (h hidden) hides(block head, d dataset) bool {
	if h == nil {
		return false
	}
	until, deleted := h[d.tenant]
	return deleted && block.id.Time() <= until
}
