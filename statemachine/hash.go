package statemachine

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"hash"

	"github.com/skerrydb/skerry/storage/kv"
)

// Hash is a checksum of a replica's whole logical content: buckets, keys, values and sequences, in order. Replicas that have
// applied the same entries have equal hashes, regardless of batching, restarts and snapshots.
type Hash [sha256.Size]byte

func hashState(tx *kv.Tx) (Hash, error) {
	return hashBuckets(tx, func([]byte) bool { return true })
}

func hashBuckets(tx *kv.Tx, of func(name []byte) bool) (Hash, error) {
	digest := sha256.New()
	err := tx.ForEach(func(name []byte, bucket *kv.Bucket) error {
		if !of(name) {
			return nil
		}
		return hashBucket(digest, name, bucket)
	})
	return Hash(digest.Sum(nil)), err
}

// Digest holds the checksums that are used to compare two replicas of a group.
type Digest struct {
	// Applied is the index of the last applied entry.
	Applied uint64
	// State covers all rows. Replicas with the same Applied have the same State.
	State Hash
	// Data covers all rows except the header's bucket, which changes with every entry.
	Data Hash
}

// DigestOf computes a group's Digest. It reads all rows.
func DigestOf(tx *kv.Tx) (Digest, error) {
	var d Digest
	h, err := loadHeader(tx)
	if err != nil {
		return d, err
	}
	d.Applied = h.applied
	if d.State, err = hashState(tx); err != nil {
		return d, err
	}
	d.Data, err = hashBuckets(tx, func(name []byte) bool { return !bytes.Equal(name, headerBucket) })
	return d, err
}

func hashBucket(digest hash.Hash, name []byte, bucket *kv.Bucket) error {
	hashField(digest, '{', name)
	hashField(digest, '#', binary.BigEndian.AppendUint64(nil, bucket.Sequence()))
	err := bucket.ForEach(func(k, v []byte) error {
		if v == nil {
			return hashBucket(digest, k, bucket.Bucket(k))
		}
		hashField(digest, 'k', k)
		hashField(digest, 'v', v)
		return nil
	})
	digest.Write([]byte{'}'})
	return err
}

// hashField writes a field with a tag and its length, so that different contents never give the same input to the hash.
func hashField(digest hash.Hash, tag byte, field []byte) {
	var frame [9]byte
	frame[0] = tag
	binary.BigEndian.PutUint64(frame[1:], uint64(len(field)))
	digest.Write(frame[:])
	digest.Write(field)
}
