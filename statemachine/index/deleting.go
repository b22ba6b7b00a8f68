package index

import (
	"fmt"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// Owned calls fn for each index shard in a span that holds or once held data of a tenant, until fn returns false. That
// includes segment shards. Owned flushes pending writes first, and fn may modify the shards.
func (w *Writer) Owned(span *clusterv1.RangeRef, tenant string, fn func(ShardKey) (bool, error)) error {
	if err := w.Flush(); err != nil {
		return err
	}
	// Collect the keys first, because fn may move the timeline rows being iterated.
	var found []ShardKey
	err := allOwned(w.tx, span.GetKeyspace(), tenant, func(row timelineRow) error {
		if span.Contains(row.shard.Point) {
			found = append(found, row.shard)
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, key := range found {
		if more, err := fn(key); err != nil || !more {
			return err
		}
	}
	return nil
}

// Disown recomputes a tenant's time bounds in a segment shard, leaving out the tenant's hidden datasets. It reports whether the
// bounds changed. If no visible dataset remains, the shard no longer lists the tenant, and the tenant's queries skip the shard. The
// parameter entry is the index of the Raft entry being applied.
func (w *Writer) Disown(key ShardKey, tenant string, entry uint64) (bool, error) {
	shard, err := w.open(key, entry)
	if err != nil {
		return false, err
	}
	changed, err := shard.disown(w.tx, tenant, entry)
	return changed, shard.wrap(err)
}

func (s *openShard) disown(tx *kv.Tx, tenant string, entry uint64) (bool, error) {
	if err := s.settle(); err != nil {
		return false, err
	}
	stored := s.bucket.Get(tenantKey(tenant))
	if stored == nil {
		return false, nil
	}
	before, err := decodeBounds(stored)
	if err != nil {
		return false, err
	}
	after, err := s.seen(tenant)
	if err != nil || after == before {
		return false, err
	}
	from := placeOf(before, s.live)
	s.record.Revision, s.dirty = entry, true
	if after == emptyBounds {
		delete(s.writing.tenants, tenant)
		if err := s.bucket.Delete(tenantKey(tenant)); err != nil {
			return false, err
		}
		return true, moveInTimeline(tx, tenant, s.key, &from, nil)
	}
	if cached := s.writing.tenants[tenant]; cached != nil {
		cached.Bounds = after
	}
	if err := s.bucket.Put(tenantKey(tenant), after.append(nil)); err != nil {
		return false, err
	}
	to := placeOf(after, s.live)
	return true, moveInTimeline(tx, tenant, s.key, &from, &to)
}

// seen returns the time bounds of a tenant's datasets in the shard, leaving out hidden ones. It returns emptyBounds if none is left.
func (s *openShard) seen(tenant string) (Bounds, error) {
	bounds, until := emptyBounds, s.hidden[tenant]
	if until >= (s.key.Partition+PartitionSeconds)*1000 {
		return bounds, nil // every segment of this partition was created before the deletion
	}
	number := s.dictionary.terms(s.record).number(tenant)
	cursor := s.bucket.Cursor()
	for k, v := cursor.Seek(numberedKey(tagBlock, 0)); len(k) > 0 && k[0] == tagBlock; k, v = cursor.Next() {
		h, err := readHead(v)
		if err != nil {
			return bounds, err
		}
		if h.id.Time() <= until {
			continue
		}
		b, err := readBody(h)
		if err != nil {
			return bounds, err
		}
		for len(b.datasets.rest) > 0 {
			d, _, err := b.next(h)
			if err != nil {
				return bounds, err
			}
			if d.tenant == number {
				bounds.widen(d.Bounds)
			}
		}
	}
	return bounds, nil
}

// Listed identifies a block that List returns.
type Listed struct {
	ID ulid.ULID
	// Level is the block's compaction level.
	Level uint32
}

// List returns the blocks of a shard, in order of arrival.
func (w *Writer) List(key ShardKey) ([]Listed, error) { return Reader{tx: w.tx}.List(key) }

// List returns the blocks of a shard, in order of arrival.
func (r Reader) List(key ShardKey) (found []Listed, err error) {
	err = r.EachBlock(key, func(block BlockInfo) { found = append(found, block.Listed) })
	return found, err
}

// BlockInfo describes a block without its datasets.
type BlockInfo struct {
	Listed
	Bounds
	ObjectBytes uint64
	// ProfileBytes is the largest table of profiles in any dataset, and SymbolBytes the largest rest of a dataset.
	ProfileBytes, SymbolBytes uint64
}

// EachBlock calls fn for each block of a shard, in order of arrival.
func (r Reader) EachBlock(key ShardKey, fn func(BlockInfo)) error {
	bucket := r.tx.PresumedBucket(rootName(key.Keyspace), key.encode())
	if bucket == nil {
		return nil
	}
	cursor := bucket.LendingCursor()
	defer cursor.Release()
	for k, v := cursor.Seek(numberedKey(tagBlock, 0)); len(k) > 0 && k[0] == tagBlock; k, v = cursor.Next() {
		block, err := infoOf(v)
		if err != nil {
			return wrap(key, err)
		}
		fn(block)
	}
	return nil
}

func infoOf(stored []byte) (BlockInfo, error) {
	h, b, err := readEntry(stored)
	if err != nil {
		return BlockInfo{}, err
	}
	var other metastorev1.BlockMeta
	err = other.UnmarshalVT(b.other)
	info := BlockInfo{Listed: Listed{h.id, other.GetCompactionLevel()}, Bounds: h.Bounds, ObjectBytes: other.GetSize()}
	for len(b.datasets.rest) > 0 && err == nil {
		var d dataset
		d, _, err = b.next(h)
		profiles, symbols := d.sizes()
		info.ProfileBytes = max(info.ProfileBytes, profiles)
		info.SymbolBytes = max(info.SymbolBytes, symbols)
	}
	return info, err
}

// Renumbering rebuilds a shard's strings, series and postings from its remaining blocks. It happens when three conditions hold: at
// least renumberGone blocks have been removed, these are at least three quarters of all blocks, and at most renumberLeft blocks
// remain. So the cost of renumbering is amortized over the removals, and its duration is bounded.
const (
	renumberGone = 1024
	renumberLeft = 256
)

// tidy renumbers the shard if enough blocks have been removed. It runs after each removal and depends only on the shard's
// state, so every replica renumbers at the same Raft entry.
func (s *openShard) tidy(entry uint64) error {
	left := s.record.Blocks
	gone := uint64(s.record.Next) - left
	switch {
	case left == 0 && s.key.Outbox():
		return nil // no need to renumber: the caller drops an empty outbox shard with Writer.Tidy
	case left == 0:
		return s.renumber(entry, nil)
	case gone < renumberGone || gone < 3*left || left > renumberLeft:
		return nil
	}
	blocks, err := s.exportAll()
	if err != nil {
		return err
	}
	return s.renumber(entry, blocks)
}

// exportAll returns all blocks of the shard in the order of their numbers.
func (s *openShard) exportAll() ([][]byte, error) {
	x := newExporter(s.dictionary.terms(s.record))
	var blocks [][]byte
	cursor := s.bucket.Cursor()
	for k, v := cursor.Seek([]byte{tagBlock}); len(k) > 0 && k[0] == tagBlock; k, v = cursor.Next() {
		h, err := readHead(v)
		if err != nil {
			return nil, err
		}
		block, err := x.whole(h, nil)
		if err != nil {
			return nil, err
		}
		blocks = append(blocks, block)
	}
	if uint64(len(blocks)) != s.record.Blocks {
		return nil, fmt.Errorf("%w: found %d blocks, but the record counts %d", errRecord, len(blocks), s.record.Blocks)
	}
	return blocks, nil
}

// renumber clears the shard, except for its bounds, and adds the given blocks again.
func (s *openShard) renumber(entry uint64, blocks [][]byte) error {
	if err := s.settle(); err != nil {
		return err
	}
	bounds, err := settledTenants(s.bucket)
	if err != nil {
		return err
	}
	root := s.bucket.Tx().Bucket(rootName(s.key.Keyspace))
	if err := root.DeleteBucket(s.key.encode()); err != nil {
		return err
	}
	if s.bucket, err = root.CreateBucket(s.key.encode()); err != nil {
		return err
	}
	for _, t := range bounds {
		if err := s.bucket.Put(tenantKey(t.tenant), t.append(nil)); err != nil {
			return err
		}
	}
	s.restart(entry)
	for _, encoded := range blocks {
		block := &metastorev1.BlockMeta{}
		if err := block.UnmarshalVT(encoded); err != nil {
			return err
		}
		id, err := metastorev1.ParseID(block.GetId())
		if err != nil {
			return err
		}
		if err := s.add(id, block, entry); err != nil {
			return err
		}
	}
	return s.settle()
}

// BlocksIn returns the number of an index shard's blocks, without reading them.
func (r Reader) BlocksIn(key ShardKey) (uint64, error) {
	shard, err := r.open(key)
	if shard == nil {
		return 0, err
	}
	return uint64(shard.record.Blocks), err
}
