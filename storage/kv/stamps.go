package kv

import (
	"bytes"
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

// stamps holds, for each slot, the number of the last commit that has written to one of its buckets, or is about to.
type stamps [stampSlots]atomic.Uint64

func (s *stamps) of(bucketKey []byte) *atomic.Uint64 {
	return &s[maphash.Bytes(rowSeed, bucketKey)%stampSlots]
}

// Stamp returns the stamp of a nested bucket, without reading a row. The bucket need not exist. In a write transaction the stamp is
// always zero. bbolt has no such method.
func (tx *Tx) Stamp(top, nested []byte) Stamp {
	if tx.db == nil || tx.writable || tx.pending.untracked {
		return Stamp{}
	}
	tx.keyBuf = appendElement(appendElement(append(tx.keyBuf[:0], tx.root.prefix...), top, endBucket), nested, endBucket)
	cache := &tx.db.ns.rows
	// A writer updates the slot before it commits, so the slot reflects every commit in this snapshot. If the slot names a commit that
	// the snapshot is not known to include, the transaction may see the bucket before or after that change, and so gets no stamp.
	if changed := max(cache.stamps.of(tx.keyBuf).Load(), cache.floor.Load()); changed <= tx.cacheCommit {
		return Stamp{cache, changed}
	}
	return Stamp{}
}

// bucketEnd ends a bucket's name in a row key. It occurs nowhere else, because zero bytes in names are escaped.
var bucketEnd = []byte{byteEscape, endBucket}

// stamp changes the stamp of the nested bucket that a written row belongs to, if there is one.
func (tx *Tx) stamp(key []byte) {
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
