package kv

import (
	"bytes"
	"encoding/binary"
	"hash/maphash"
	"sync/atomic"
)

// Stamp is a version number for the contents of a bucket that is nested in a top-level bucket. If two transactions get equal stamps
// for a bucket, they see the same contents, so a caller can cache what it has read or derived from them. A stamp may also change
// although the contents have not. The zero value means that nothing is known.
type Stamp struct {
	of     *namespaceCache
	commit uint64
}

// stampSlots is the size of a namespace's table of stamps. Buckets share a slot by the hash of their path, so a write also changes
// the stamps of one in stampSlots other buckets.
const stampSlots = 8192

// familySlots is the size of a namespace's table of the stamps of families. It is prime, so that evenly spaced ids share a slot
// only if they are that many steps apart.
const familySlots = 1021

// stamps holds, for each slot, the number of the last commit that has written to one of its buckets or families, or is about to.
type stamps struct {
	buckets  [stampSlots]atomic.Uint64
	families [familySlots]atomic.Uint64
	// anyFamily is the slot of the writes whose family is unknown, such as the deletion of a whole top-level bucket.
	anyFamily atomic.Uint64
	// members is the argument of DB.StampFamilies, with row keys in place of the buckets' names.
	members atomic.Pointer[[]Members]
}

func (s *stamps) of(bucketKey []byte) *atomic.Uint64 {
	return &s.buckets[maphash.Bytes(rowSeed, bucketKey)%stampSlots]
}

// Members says that the keys and nested buckets of a top-level bucket belong to families. The id of the family is the big-endian
// uint64 at Offset in their names.
type Members struct {
	Bucket []byte
	Offset int
}

// StampFamilies selects the buckets whose rows Tx.FamilyStamp covers, and replaces any earlier selection. The call waits for the
// current write transaction. bbolt has no such method.
func (db *DB) StampFamilies(members ...Members) {
	var keyed []Members
	for _, m := range members {
		keyed = append(keyed, Members{appendElement(rootPrefix(db.ns.id), m.Bucket, endBucket), m.Offset})
	}
	db.ns.writer.Lock()
	defer db.ns.writer.Unlock()
	_ = db.ns.rows.forget(func() error {
		db.ns.rows.stamps.members.Store(&keyed)
		return nil
	})
}

// FamilyStamp is like Stamp, but for all members of a family together. It is zero before DB.StampFamilies was called.
func (tx *Tx) FamilyStamp(id uint64) Stamp {
	if tx.db == nil || tx.writable || tx.db.ns.rows.stamps.members.Load() == nil {
		return Stamp{}
	}
	slots := &tx.db.ns.rows.stamps
	return tx.stampAt(max(slots.families[id%familySlots].Load(), slots.anyFamily.Load()))
}

// Stamp returns the stamp of a nested bucket, without reading a row. The bucket need not exist. In a write transaction the stamp is
// always zero. bbolt has no such method.
func (tx *Tx) Stamp(top, nested []byte) Stamp {
	if tx.db == nil || tx.writable || tx.pending.untracked {
		return Stamp{}
	}
	tx.keyBuf = appendElement(appendElement(append(tx.keyBuf[:0], tx.root.prefix...), top, endBucket), nested, endBucket)
	return tx.stampAt(tx.db.ns.rows.stamps.of(tx.keyBuf).Load())
}

// stampAt returns the stamp of a slot that has the given commit.
func (tx *Tx) stampAt(commit uint64) Stamp {
	cache := &tx.db.ns.rows
	// A writer updates the slot before it commits, so the slot reflects every commit in this snapshot. If the slot names a commit that
	// the snapshot is not known to include, the transaction may see the bucket before or after that change, and so gets no stamp.
	if changed := max(commit, cache.floor.Load()); changed <= tx.cacheCommit {
		return Stamp{cache, changed}
	}
	return Stamp{}
}

// ofFamily returns the slot of the family that a row belongs to, or nil.
func (s *stamps) ofFamily(key []byte) *atomic.Uint64 {
	members := s.members.Load()
	for i := 0; members != nil && i < len(*members); i++ {
		m := (*members)[i]
		if rest, inside := bytes.CutPrefix(key, m.Bucket); inside {
			var room [96]byte
			name, _, _, _ := cutElement(room[:0], rest) // The bucket's own row has no name here.
			if len(name) < m.Offset+8 {
				return &s.anyFamily
			}
			return &s.families[binary.BigEndian.Uint64(name[m.Offset:])%familySlots]
		}
	}
	return nil
}

// bucketEnd ends a bucket's name in a row key. It occurs nowhere else, because zero bytes in names are escaped.
var bucketEnd = []byte{byteEscape, endBucket}

// stamp changes the stamps of the family and of the nested bucket that a written row belongs to, if there are any.
func (tx *Tx) stamp(key []byte) {
	if slot := tx.db.ns.rows.stamps.ofFamily(key); slot != nil {
		slot.Store(tx.cacheCommit + 1)
	}
	end := namespaceLen + 1
	for range 2 {
		i := bytes.Index(key[min(end, len(key)):], bucketEnd)
		if i < 0 {
			return
		}
		end += i + len(bucketEnd)
	}
	tx.db.ns.rows.stamps.of(key[:end]).Store(tx.cacheCommit + 1) // there is only one writer, so its commit gets the next number
}
