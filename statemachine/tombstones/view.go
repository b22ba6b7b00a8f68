package tombstones

import (
	"fmt"
	"iter"
	"math"

	"github.com/oklog/ulid/v2"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/buckets"
	"github.com/skerrydb/skerry/storage/kv"
)

// View reads the tombstones in one transaction.
type View struct {
	tx                          *kv.Tx
	rows, order, totals, buried *kv.Bucket
}

// NewView returns a view; the transaction must outlive it.
func NewView(tx *kv.Tx) View {
	return View{tx, tx.Bucket(rowsName), tx.Bucket(orderName), tx.Bucket(totalsName), tx.Bucket(buriedName)}
}

// Get returns the tombstone with the given name, or nil if there is none.
func (v View) Get(name string) (*raftlogv1.Tombstone, error) {
	if v.rows == nil {
		return nil, nil
	}
	return get(v.rows, name)
}

// Naming returns the latest tombstone that names a block, or nil if there is none.
func (v View) Naming(tenant string, shard uint32, id ulid.ULID) (*raftlogv1.Tombstone, error) {
	return v.Get(string(buckets.Get(v.tx, compactedName, compactedKey(tenant, shard, id))))
}

// HasLate reports whether the name of any tombstone starts with Late.
func (v View) HasLate() bool {
	return v.rows != nil && !v.behind(Late, "", func(*raftlogv1.Tombstone, error) bool { return false })
}

// Waiting lists the tombstones that are not assigned to a job, sorted by Since and then by name.
func (v View) Waiting() iter.Seq2[*raftlogv1.Tombstone, error] { return v.WaitingSince(math.MinInt64) }

// WaitingSince is like Waiting, but skips tombstones whose Since field is before the given log time.
func (v View) WaitingSince(since int64) iter.Seq2[*raftlogv1.Tombstone, error] {
	return func(yield func(*raftlogv1.Tombstone, error) bool) {
		if v.order == nil {
			return
		}
		cursor := v.order.HeadCursor(nil)
		defer cursor.Release()
		k, _ := cursor.First()
		if since != math.MinInt64 {
			k, _ = cursor.Seek(orderKey(&raftlogv1.Tombstone{Since: since}))
		}
		for ; k != nil; k, _ = cursor.Next() {
			if len(k) <= 8 {
				yield(nil, errRow)
				return
			}
			t, err := v.Get(string(k[8:]))
			if err == nil && t == nil {
				err = fmt.Errorf("%w: %q is listed in the order table, but does not exist", errRow, k[8:])
			}
			if !yield(t, err) || err != nil {
				return
			}
		}
	}
}

// Taking lists the tombstones that would delete all objects in one partition of a tenant's shard. These are the tombstones of that
// partition and of later ones, because each deletes everything that is older than its partition's end.
func (v View) Taking(tenant string, shard uint32, partition uint64) iter.Seq2[*raftlogv1.Tombstone, error] {
	return func(yield func(*raftlogv1.Tombstone, error) bool) {
		if v.buried == nil {
			return
		}
		of, cursor := ownerKey(tenant, shard), v.buried.Cursor()
		for k, name := cursor.Seek(buriedKey(tenant, shard, partition)); len(k) == len(of)+8 && string(k[:len(of)]) == string(of); k, name = cursor.Next() {
			t, err := v.Get(string(name))
			if err == nil && t == nil {
				err = fmt.Errorf("%w: a partition refers to tombstone %q, which does not exist", errRow, name)
			}
			if !yield(t, err) || err != nil {
				return
			}
		}
	}
}

// All calls fn for every tombstone, in name order, until fn returns false.
func (v View) All(fn func(*raftlogv1.Tombstone) bool) error { return v.From([]byte{0}, fn) }

// From is like All, and starts at the given name.
func (v View) From(name []byte, fn func(*raftlogv1.Tombstone) bool) error {
	if v.rows == nil {
		return nil
	}
	cursor := v.rows.Cursor()
	for k, stored := cursor.Seek(name); k != nil; k, stored = cursor.Next() {
		t := &raftlogv1.Tombstone{}
		if err := t.UnmarshalVT(stored); err != nil {
			return fmt.Errorf("%w %q: %w", errRow, k, err)
		}
		if !fn(t) {
			return nil
		}
	}
	return nil
}

// Anywhere lists the tombstones whose names start with Deleted or Late, in name order, starting after the given name.
func (v View) Anywhere(after string) iter.Seq2[*raftlogv1.Tombstone, error] {
	return func(yield func(*raftlogv1.Tombstone, error) bool) {
		for _, prefix := range []string{Deleted, Late} {
			if v.rows == nil || !v.behind(prefix, after, yield) {
				return
			}
		}
	}
}

func (v View) behind(prefix, after string, yield func(*raftlogv1.Tombstone, error) bool) bool {
	cursor := v.rows.PrefixCursor([]byte(prefix))
	defer cursor.Release()
	for k, stored := cursor.Seek([]byte(max(prefix, after+"\x00"))); k != nil; k, stored = cursor.Next() {
		t := &raftlogv1.Tombstone{}
		if err := t.UnmarshalVT(stored); !yield(t, err) || err != nil {
			return false
		}
	}
	return true
}

// Totals returns the number of tombstones, and how many of them are not assigned to a job.
func (v View) Totals() (held, waiting uint64) {
	if v.totals == nil {
		return 0, 0
	}
	return stored(v.totals, heldKey), stored(v.totals, waitingKey)
}
