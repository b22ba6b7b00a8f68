package outbox

import (
	"encoding/binary"
	"errors"

	"github.com/skerrydb/skerry/storage/kv"
)

// Name returns the name of the table's bucket.
func Name() []byte { return rowsName }

// PointTags returns the sorted tags of the rows that are keyed by a stream's point. A tag is the first byte of a key, and here the
// point follows it. All other rows can be derived from these rows, except those for which BundledPair returns true.
func PointTags() []byte { return []byte{tagBundle, tagJobs, tagEntry, tagOrder, tagStream, tagTenant} }

// PairTag is the first byte of the keys that start with a tenant.
const PairTag = tagOwner

// BundledPair reports whether a row whose key starts with PairTag has the layout of data format 9, and returns the point of the
// row's stream. Such a row cannot be derived from other rows, so a move must copy it.
func BundledPair(key, value []byte) (point uint64, bundled bool) {
	if len(value) != bundledPairBytes || len(key) < streamSize {
		return 0, false
	}
	return binary.BigEndian.Uint64(key[len(key)-8-4:]), true
}

// Bundled reports whether a row needs data format 9. The row's key must start with one of the PointTags.
func Bundled(key []byte) bool { return len(key) > 0 && (key[0] == tagBundle || key[0] == tagJobs) }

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
