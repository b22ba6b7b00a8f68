package tombstones

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/oklog/ulid/v2"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/recent"
	"github.com/skerrydb/skerry/storage/kv"
)

// Known is what writers have read, kept so that the next one need not read it again. It
// is of one table, for one writer at a time, and to be thrown away if a transaction
// does not commit, or if somebody else has changed the table.
type Known struct {
	// The tables are there.
	made   bool
	owners *recent.Map[owner, newest]
}

// knownOwners bounds what is known.
const knownOwners = 8192

type owner struct {
	tenant string
	shard  uint32
}

// newest is a block and a partition: no tombstone of their owner remembers a younger block, or
// takes a later partition.
type newest struct {
	id     ulid.ULID
	buried uint64 // 0 for none
}

// NewKnown returns one of which nothing is known.
func NewKnown() *Known { return &Known{owners: recent.New[owner, newest](knownOwners)} }

// remember notes that a tombstone remembers a block.
func (k *Known) remember(tenant string, shard uint32, id ulid.ULID) {
	if n := k.owners.Get(owner{tenant, shard}); n != nil && n.id.Compare(id) < 0 {
		n.id = id
	}
}

// bury notes that a tombstone takes a partition.
func (k *Known) bury(tenant string, shard uint32, partition uint64) {
	if n := k.owners.Get(owner{tenant, shard}); n != nil {
		n.buried = max(n.buried, partition)
	}
}

// later tells whether a partition is known to be later than any that a tombstone takes.
func (w *Writer) later(tenant string, shard uint32, partition uint64) bool {
	n := w.known.owners.Get(owner{tenant, shard})
	return n != nil && partition > n.buried
}

// younger tells whether a block is known to be younger than any that a tombstone
// remembers, as are most that come: what was compacted came before.
func (w *Writer) younger(tenant string, shard uint32, id ulid.ULID) bool {
	n := w.known.owners.Get(owner{tenant, shard})
	if n == nil {
		n = &newest{w.newest(tenant, shard), w.lastBuried(tenant, shard)}
		w.known.owners.Put(owner{tenant, shard}, n)
	}
	return id.Compare(n.id) > 0
}

// newest returns the youngest block of an owner that a tombstone remembers, zero if
// there is none.
func (w *Writer) newest(tenant string, shard uint32) (id ulid.ULID) {
	copy(id[:], lastOf(w.compacted(), ownerKey(tenant, shard), len(id)))
	return id
}

// lastBuried returns the last partition of an owner that a tombstone takes, 0 if there is
// none.
func (w *Writer) lastBuried(tenant string, shard uint32) uint64 {
	rows := w.tx.Bucket(buriedName)
	if rows == nil {
		return 0
	}
	if found := lastOf(rows, ownerKey(tenant, shard), 8); found != nil {
		return binary.BigEndian.Uint64(found)
	}
	return 0
}

// lastOf returns the rest of an owner's last key, nil if it has none. Each is as long.
func lastOf(rows *kv.Bucket, of []byte, length int) []byte {
	cursor := rows.PrefixCursor(of)
	defer cursor.Release()
	found, _ := cursor.Last()
	if len(found) != len(of)+length {
		return nil
	}
	return bytes.Clone(found[len(of):])
}

// Compacted tells whether a block is one of those that a tombstone remembers.
func (w *Writer) Compacted(tenant string, shard uint32, id ulid.ULID) bool {
	if w.younger(tenant, shard, id) {
		return false
	}
	return w.compacted().Get(compactedKey(tenant, shard, id)) != nil
}

// Buried tells whether a tombstone takes all objects of a partition of a tenant
// and shard.
func (w *Writer) Buried(tenant string, shard uint32, partition uint64) bool {
	if w.later(tenant, shard, partition) {
		return false
	}
	rows := w.tx.Bucket(buriedName)
	if rows == nil {
		return false
	}
	of := ownerKey(tenant, shard)
	k, _ := rows.Cursor().Seek(buriedKey(tenant, shard, partition)) // a later one takes what is before it, too
	return len(k) == len(of)+8 && string(k[:len(of)]) == string(of)
}

// SpareBlock takes a block that is about to be filed off the tombstone that names it, if
// that yields. Its object stays then.
func (w *Writer) SpareBlock(tenant string, shard uint32, id ulid.ULID) error {
	if w.younger(tenant, shard, id) {
		return nil
	}
	key := compactedKey(tenant, shard, id)
	t, err := w.Get(string(w.compacted().Get(key)))
	if err != nil || !t.GetYields() {
		return err
	}
	rest := slices.DeleteFunc(slices.Clone(t.GetBlocks()), func(text string) bool { return text == id.String() })
	if len(rest) == 0 {
		return w.Delete(t)
	}
	t.Blocks = rest
	if err := w.compacted().Delete(key); err != nil {
		return err
	}
	return w.put(t)
}

// SparePartition lets tombstones of partitions go that would take the object of a block
// which is about to be filed in the partition, if all of them yield. Whatever else they
// were to delete stays, too.
func (w *Writer) SparePartition(tenant string, shard uint32, partition uint64) error {
	if w.later(tenant, shard, partition) {
		return nil
	}
	rows := w.tx.Bucket(buriedName)
	if rows == nil {
		return nil
	}
	of := string(ownerKey(tenant, shard))
	var yielding []*raftlogv1.Tombstone
	cursor := rows.Cursor()
	// A later one takes what is before it, too.
	for k, name := cursor.Seek(buriedKey(tenant, shard, partition)); len(k) == len(of)+8 && string(k[:len(of)]) == of; k, name = cursor.Next() {
		t, err := w.Get(string(name))
		if err != nil || !t.GetYields() {
			return err
		}
		yielding = append(yielding, t)
	}
	for _, t := range yielding {
		if err := w.Delete(t); err != nil {
			return err
		}
	}
	return nil
}

// Newest returns the greatest block id and the last partition that tombstones of a tenant and shard name. Each is zero
// if there is none.
func (w *Writer) Newest(tenant string, shard uint32) (id ulid.ULID, partition uint64) {
	return w.newest(tenant, shard), w.lastBuried(tenant, shard)
}
