// Package buckets reads and writes single rows. A root bucket is created with its first row, so it may be missing.
package buckets

import "github.com/skerrydb/skerry/storage/kv"

// Message is a protobuf message.
type Message interface{ MarshalVT() ([]byte, error) }

// Get returns a row of a root bucket, or nil if the row or the bucket is missing.
func Get(tx *kv.Tx, name, key []byte) []byte {
	if bucket := tx.Bucket(name); bucket != nil {
		return bucket.Get(key)
	}
	return nil
}

// Put writes a row of a root bucket, and creates the bucket if it is missing.
func Put(tx *kv.Tx, name, key, value []byte) error {
	bucket, err := tx.CreateBucketIfNotExists(name)
	if err != nil {
		return err
	}
	return bucket.Put(key, value)
}

// PutMessage encodes a message, and writes it as a row of an open bucket.
func PutMessage(bucket *kv.Bucket, key []byte, m Message) error {
	encoded, err := m.MarshalVT()
	if err != nil {
		return err
	}
	return bucket.Put(key, encoded)
}
