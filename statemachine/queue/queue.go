package queue

import (
	"fmt"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/statemachine/recent"
	"github.com/skerrydb/skerry/storage/kv"
)

// Writer changes the queue in one transaction.
type Writer struct {
	tx      *kv.Tx
	known   *Known
	changed []*known // since the last Flush
	// Levels whose totals changed.
	recounted [Levels]bool
	tables    [5]*kv.Bucket // opened when needed
	key       []byte        // the row in use: the store copies it
	fronts    map[Key]*front
}

// The tables, in the order they are made.
const (
	blocksTable = iota
	oldestTable
	fullTable
	returnedTable
	totalsTable
)

var tableNames = [5][]byte{blocksName, oldestName, fullName, returnedName, totalsName}

// NewWriter returns a writer for a writable transaction. Call Flush before that
// commits; if it does not, known must not be used again. nil stands for no knowledge.
func NewWriter(tx *kv.Tx, known *Known) (*Writer, error) {
	if known == nil {
		known = NewKnown()
	}
	w := &Writer{tx: tx, known: known}
	known.keys.Age()
	if known.made {
		return w, nil
	}
	for i, name := range tableNames {
		var err error
		if w.tables[i], err = tx.CreateBucketIfNotExists(name); err != nil {
			return nil, err
		}
	}
	known.made = true
	return w, nil
}

func (w *Writer) table(i int) *kv.Bucket {
	if w.tables[i] == nil {
		w.tables[i] = w.tx.Bucket(tableNames[i])
	}
	return w.tables[i]
}

func (w *Writer) blocks() *kv.Bucket   { return w.table(blocksTable) }
func (w *Writer) oldest() *kv.Bucket   { return w.table(oldestTable) }
func (w *Writer) full() *kv.Bucket     { return w.table(fullTable) }
func (w *Writer) returned() *kv.Bucket { return w.table(returnedTable) }
func (w *Writer) totals() *kv.Bucket   { return w.table(totalsTable) }

// Push adds a block that came at a log time. A block that waits already stays
// where it is.
func (w *Writer) Push(key Key, id ulid.ULID, at int64) error {
	k, err := w.of(key)
	if err != nil || w.waits(k, id) {
		return err
	}
	delete(w.fronts, key) // it may come into the front
	var room [placeSize]byte
	if err := w.blocks().Put(w.row(k, tagID, id[:]), appendTime(room[:0], at)); err != nil {
		return err
	}
	if err := w.blocks().Put(w.row(k, tagBlock, Place{at, id}.append(room[:0])), nil); err != nil {
		return err
	}
	if k.loaded {
		k.blocks.Add(id)
		if key.Tenant != "" {
			k.blocks.Keep(knownTenantIDs)
		}
	}
	oldest := at
	if k.now.blocks > 0 {
		oldest = min(k.now.oldest, at)
	}
	return w.change(k, 1, oldest)
}

// Has tells whether a block waits.
func (w *Writer) Has(key Key, id ulid.ULID) bool {
	return w.blocks().Get(row(key.prefix(), tagID, id[:])) != nil
}

// Len returns the number of blocks that the table queues for a key.
func (w *Writer) Len(key Key) (int, error) {
	k := w.known.keys.Get(key)
	if k != nil {
		return int(k.now.blocks), nil
	}
	return lenOf(w.blocks(), key)
}

func lenOf(blocks *kv.Bucket, key Key) (int, error) {
	if blocks == nil {
		return 0, nil
	}
	stored := blocks.Get(row(key.prefix(), tagNumbers, nil))
	if stored == nil {
		return 0, nil
	}
	n, err := decodeNumbers(stored)
	return int(n.blocks), err
}

// Take removes blocks; those that do not wait are passed over.
func (w *Writer) Take(key Key, ids []ulid.ULID) error {
	k, err := w.of(key)
	if err != nil {
		return err
	}
	taken := 0
	for _, id := range ids {
		at, waits, err := w.cameAt(k, id)
		if err != nil {
			return err
		}
		if !waits {
			continue
		}
		if f := w.fronts[key]; f != nil {
			delete(f.came, id)
		}
		var room [placeSize]byte
		if err := w.blocks().Delete(w.row(k, tagBlock, Place{at, id}.append(room[:0]))); err != nil {
			return err
		}
		if err := w.blocks().Delete(w.row(k, tagID, id[:])); err != nil {
			return err
		}
		taken++
	}
	if taken == 0 {
		return nil
	}
	var oldest int64
	if int(k.now.blocks) != taken {
		if oldest, err = w.oldestLeft(k); err != nil {
			return err
		}
	}
	return w.change(k, -taken, oldest)
}

// move keeps the row of a key in an order for keys with at least so many blocks.
func move(order func() *kv.Bucket, key Key, before, after numbers, least uint32) error {
	was, is := before.blocks >= least, after.blocks >= least
	if was == is && (!is || before.oldest == after.oldest) {
		return nil
	}
	if was {
		if err := order().Delete(key.orderKey(before.oldest)); err != nil {
			return err
		}
	}
	if is {
		return order().Put(key.orderKey(after.oldest), nil)
	}
	return nil
}

// Forget removes the blocks of a tenant and data shard that gone names, from
// queues and batches of all levels.
func (w *Writer) Forget(tenant string, shard uint32, gone func(ulid.ULID) bool) error {
	for level := range uint32(Levels) {
		key := Key{tenant, shard, level}
		if err := w.forgetQueued(key, gone); err != nil {
			return err
		}
		if err := w.forgetReturned(key, gone); err != nil {
			return err
		}
	}
	return nil
}

func (w *Writer) forgetQueued(key Key, gone func(ulid.ULID) bool) error {
	first := row(key.prefix(), tagBlock, nil)
	var ids []ulid.ULID
	cursor := w.blocks().Cursor()
	for k, _ := cursor.Seek(first); len(k) == len(first)+placeSize && string(k[:len(first)]) == string(first); k, _ = cursor.Next() {
		place, err := decodePlace(k[len(first):])
		if err != nil {
			return err
		}
		if gone(place.ID) {
			ids = append(ids, place.ID)
		}
	}
	return w.Take(key, ids)
}

// row returns a row of a key, valid until the next one.
func (w *Writer) row(k *known, tag byte, rest []byte) []byte {
	w.key = append(append(append(w.key[:0], k.prefix...), tag), rest...)
	return w.key
}

func row(prefix []byte, tag byte, rest []byte) []byte {
	b := make([]byte, 0, len(prefix)+1+len(rest))
	return append(append(append(b, prefix...), tag), rest...)
}

// count adds to a level's totals, which Flush writes.
func (w *Writer) count(level uint32, blocks, returned int) error {
	k := w.known
	if !k.counted[level] {
		var err error
		if k.sums[level], err = loadTotals(w.totals(), level); err != nil {
			return err
		}
		k.counted[level] = true
	}
	t := &k.sums[level]
	after := Totals{t.Blocks + uint64(blocks), t.Returned + uint64(returned)}
	if int64(after.Blocks) < 0 || int64(after.Returned) < 0 {
		return fmt.Errorf("%w: fewer than no blocks wait at level %d", errRow, level)
	}
	*t, w.recounted[level] = after, true
	return nil
}

// Flush writes numbers, orders and totals. It must be called once, before the
// transaction commits.
func (w *Writer) Flush() error {
	for _, k := range w.changed {
		k.changed = false
		if err := w.flush(k); err != nil {
			return err
		}
	}
	for level := range uint32(Levels) {
		if !w.recounted[level] {
			continue
		}
		if err := w.totals().Put([]byte{byte(level)}, w.known.sums[level].encode()); err != nil {
			return err
		}
	}
	return nil
}

// Known is what writers have read, kept so that the next one need not read it again. It
// is of one table, for one writer at a time, and to be thrown away if a transaction
// does not commit, or if somebody else has changed the table.
type Known struct {
	// The tables are there.
	made    bool
	keys    *recent.Map[Key, known]
	sums    [Levels]Totals
	counted [Levels]bool
}

// Bounds of what is known: keys, and the ids of a tenant's key. Tenants' keys are many, and their
// blocks come nearly in order.
const knownKeys, knownTenantIDs = 8192, 8

// NewKnown returns one of which nothing is known.
func NewKnown() *Known { return &Known{keys: recent.New[Key, known](knownKeys)} }

// known is what is known of a key.
type known struct {
	key    Key
	prefix []byte
	// As they are in the table, and as Flush will write them.
	stored, now numbers
	changed     bool
	// Blocks that wait, once they are loaded: it is worth a look at what there is only
	// for who asked before.
	blocks        recent.IDs
	asked, loaded bool
}

// of returns what is known of a key, at least its numbers.
func (w *Writer) of(key Key) (*known, error) {
	if k := w.known.keys.Get(key); k != nil {
		return k, nil
	}
	k := &known{key: key, prefix: key.prefix()}
	if stored := w.blocks().Get(row(k.prefix, tagNumbers, nil)); stored != nil {
		var err error
		if k.stored, err = decodeNumbers(stored); err != nil {
			return nil, err
		}
		k.now = k.stored
	}
	w.known.keys.Put(key, k)
	return k, nil
}

// waits tells whether a block waits.
func (w *Writer) waits(k *known, id ulid.ULID) bool {
	if k.now.blocks == 0 {
		k.blocks, k.loaded = recent.IDs{}, true
	} else if k.asked && !k.loaded {
		k.blocks, k.loaded = recent.After(w.newest(k)), true
	}
	k.asked = true
	return !(k.loaded && k.blocks.Absent(id)) && w.blocks().Get(w.row(k, tagID, id[:])) != nil
}

// newest returns the highest block of a key, zero if none waits.
func (w *Writer) newest(k *known) ulid.ULID {
	first := row(k.prefix, tagID, nil)
	cursor := w.blocks().Cursor()
	defer cursor.Release()
	found, _ := cursor.Seek(row(k.prefix, tagID+1, nil))
	if found == nil {
		found, _ = cursor.Last()
	} else {
		found, _ = cursor.Prev()
	}
	if len(found) != len(first)+16 || string(found[:len(first)]) != string(first) {
		return ulid.ULID{}
	}
	return ulid.ULID(found[len(first):])
}

// change adds to the number of a key's blocks. Many may come in one transaction, so
// the numbers and the key's places in the orders are written by Flush.
func (w *Writer) change(k *known, by int, oldest int64) error {
	k.now = numbers{oldest, uint32(int(k.now.blocks) + by)}
	if !k.changed {
		k.changed = true
		w.changed = append(w.changed, k)
	}
	return w.count(k.key.Level, by, 0)
}

// flush writes a key's numbers and its places in the orders.
func (w *Writer) flush(k *known) error {
	if k.now == k.stored {
		return nil
	}
	numbersRow := w.row(k, tagNumbers, nil)
	var err error
	if k.now.blocks > 0 {
		err = w.blocks().Put(numbersRow, k.now.encode())
	} else {
		err = w.blocks().Delete(numbersRow)
	}
	if err != nil {
		return err
	}
	if err := move(w.oldest, k.key, k.stored, k.now, 1); err != nil {
		return err
	}
	if err := move(w.full, k.key, k.stored, k.now, uint32(Full[k.key.Level])); err != nil {
		return err
	}
	k.stored = k.now
	return nil
}
