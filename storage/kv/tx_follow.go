package kv

import "bytes"

// Change is a row that a transaction is about to write.
type Change struct {
	// Path holds the names from the root bucket to the changed key or bucket.
	Path [][]byte
	// Bucket is true if the change is to a bucket: the bucket is created, gets a new sequence, or is dropped with its contents. A
	// small bucket is dropped row by row, so each of its rows is reported as a Change too.
	Bucket bool
	// Value is the new value of a key.
	Value []byte
	// Gone is set if the key or bucket is being deleted.
	Gone bool
}

// Follow registers fn to be called for each later write of the transaction. The call comes before the write, so fn can still read
// the old value. fn must not write, and must not retain its argument.
func (tx *Tx) Follow(fn func(Change)) { tx.follower = fn }

// notifyFollower reports a write to the callback that was registered with Follow. It saves and restores the key's bytes, because
// reads in the callback may overwrite that buffer.
func (tx *Tx) notifyFollower(key, value []byte, gone bool) {
	kept := bytes.Clone(key)
	defer copy(key, kept)
	change := Change{Gone: gone}
	for rest := kept[len(tx.root.span.prefix):]; len(rest) > 0; {
		name, kind, tail, err := cutElement(nil, rest)
		if err != nil {
			panic(err) // a malformed row key here is a bug in this package
		}
		change.Path, change.Bucket, rest = append(change.Path, name), kind == kindBucket, tail
	}
	if len(change.Path) == 0 {
		return // the root's own row
	}
	if !change.Bucket {
		change.Value = value
	}
	tx.follower(change)
}
