// Package deletions records which tenants were deleted, and up to what time. The records hide data that cannot be removed at
// once, and reject blocks that arrive late.
//
//	"deletions"  keyspace (1) | tenant → raftlog.v1.Deletion
//
// This package is a part of the Skerry server, and is not meant for other programs. Its released API stays compatible.
package deletions

import (
	"crypto/sha256"
	"errors"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

var (
	rowsName = []byte("deletions")

	errRow = errors.New("deletions: malformed row")
)

func key(keyspace clusterv1.Keyspace, tenant string) []byte {
	return append([]byte{byte(keyspace)}, tenant...)
}

// Put records a deletion. It does nothing if a deletion up to the same or a later time is already recorded, so a repeated
// deletion does not affect data that arrived in between.
func Put(tx *kv.Tx, keyspace clusterv1.Keyspace, tenant string, deletion *raftlogv1.Deletion) error {
	rows, err := tx.CreateBucketIfNotExists(rowsName)
	if err != nil {
		return err
	}
	before, err := Get(tx, keyspace, tenant)
	if err != nil || before != nil && before.GetUntil() >= deletion.GetUntil() {
		return err
	}
	encoded, err := deletion.MarshalVT()
	if err != nil {
		return err
	}
	return rows.Put(key(keyspace, tenant), encoded)
}

// Get returns the deletion record of a tenant in a keyspace, or nil if there is none.
func Get(tx *kv.Tx, keyspace clusterv1.Keyspace, tenant string) (*raftlogv1.Deletion, error) {
	rows := tx.Bucket(rowsName)
	if rows == nil {
		return nil, nil
	}
	stored := rows.Get(key(keyspace, tenant))
	if stored == nil {
		return nil, nil
	}
	deletion := &raftlogv1.Deletion{}
	if err := deletion.UnmarshalVT(stored); err != nil {
		return nil, fmt.Errorf("%w: tenant %q: %w", errRow, tenant, err)
	}
	return deletion, nil
}

// Known is the whole table in memory. It is small, because deletions are rare.
type Known map[clusterv1.Keyspace]map[string]uint64

// Load reads the table.
func Load(tx *kv.Tx) (Known, error) {
	rows := tx.Bucket(rowsName)
	if rows == nil {
		return nil, nil
	}
	known := Known{}
	cursor := rows.Cursor()
	for k, stored := cursor.First(); k != nil; k, stored = cursor.Next() {
		deletion := &raftlogv1.Deletion{}
		if err := deletion.UnmarshalVT(stored); err != nil {
			return nil, fmt.Errorf("%w: tenant %q: %w", errRow, k[1:], err)
		}
		keyspace := clusterv1.Keyspace(k[0])
		if known[keyspace] == nil {
			known[keyspace] = map[string]uint64{}
		}
		known[keyspace][string(k[1:])] = deletion.GetUntil()
	}
	return known, nil
}

// Until returns the time, in Unix milliseconds, up to which a tenant was deleted in a keyspace. It returns false if it never was.
func (k Known) Until(keyspace clusterv1.Keyspace, tenant string) (uint64, bool) {
	until, deleted := k[keyspace][tenant]
	return until, deleted
}

// Hidden returns, for each deleted tenant, the time in Unix milliseconds up to which its datasets in segments are hidden. It is the
// in-memory form of the package-level function Hidden.
func (k Known) Hidden() map[string]uint64 { return k[clusterv1.Keyspace_KEYSPACE_STREAM] }

// Hidden returns, for each deleted tenant, the time in Unix milliseconds up to which its datasets in segments are hidden. If
// tenants are given, it looks only at those.
func Hidden(tx *kv.Tx, tenants ...string) (map[string]uint64, error) {
	rows := tx.Bucket(rowsName)
	if rows == nil {
		return nil, nil
	}
	hidden := map[string]uint64{}
	const keyspace = clusterv1.Keyspace_KEYSPACE_STREAM
	for _, tenant := range tenants {
		deletion, err := Get(tx, keyspace, tenant)
		if err != nil {
			return nil, err
		}
		if deletion != nil {
			hidden[tenant] = deletion.GetUntil()
		}
	}
	if len(tenants) > 0 {
		return hidden, nil
	}
	cursor := rows.Cursor()
	for k, stored := cursor.Seek([]byte{byte(keyspace)}); len(k) > 0 && k[0] == byte(keyspace); k, stored = cursor.Next() {
		deletion := &raftlogv1.Deletion{}
		if err := deletion.UnmarshalVT(stored); err != nil {
			return nil, fmt.Errorf("%w: tenant %q: %w", errRow, k[1:], err)
		}
		hidden[string(k[1:])] = deletion.GetUntil()
	}
	return hidden, nil
}

// Summary returns the log time of the last deletion in a keyspace (0 if there is none), and a checksum of the deleted tenants and
// their cutoff times. Two groups with the same checksum hide the same data.
func Summary(tx *kv.Tx, keyspace clusterv1.Keyspace) (last int64, digest []byte, err error) {
	rows := tx.Bucket(rowsName)
	if rows == nil {
		return 0, nil, nil
	}
	hash := sha256.New()
	cursor := rows.Cursor()
	for k, stored := cursor.Seek([]byte{byte(keyspace)}); len(k) > 0 && k[0] == byte(keyspace); k, stored = cursor.Next() {
		deletion := &raftlogv1.Deletion{}
		if err := deletion.UnmarshalVT(stored); err != nil {
			return 0, nil, fmt.Errorf("%w: tenant %q: %w", errRow, k[1:], err)
		}
		last = max(last, deletion.GetAt())
		fmt.Fprintf(hash, "%q %d\n", k[1:], deletion.GetUntil())
	}
	if last == 0 {
		return 0, nil, nil
	}
	return last, hash.Sum(nil), nil
}

// Name returns the name of the table's bucket. Its keys start with the keyspace.
func Name() []byte { return rowsName }

// Install stores a deletion row that was copied from another group, unless this group has a later deletion of the tenant. The last
// argument is stored as the log time at which this group applied the deletion.
func Install(tx *kv.Tx, key, value []byte, at int64) error {
	deletion := &raftlogv1.Deletion{}
	if err := deletion.UnmarshalVT(value); err != nil || len(key) < 2 {
		return errors.Join(errRow, err)
	}
	deletion.At = at
	return Put(tx, clusterv1.Keyspace(key[0]), string(key[1:]), deletion)
}
