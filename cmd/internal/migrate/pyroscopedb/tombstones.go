package pyroscopedb

import (
	"errors"
	"fmt"
	"iter"
	"unicode/utf8"

	"go.etcd.io/bbolt"
	"google.golang.org/protobuf/encoding/protowire"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// planTombstones is the field number of the tombstones in a CompactionJobPlan. Once Pyroscope has attached a tombstone to a job,
// the job's plan holds the only copy.
const planTombstones protowire.Number = 6

// Tombstones yields all pending tombstones, including those attached to jobs. Each result is either a block tombstone or a shard
// tombstone, so a row that holds both kinds gives two results. For a damaged row it yields a *DamageError, and continues.
func (d *DB) Tombstones() iter.Seq2[*metastorev1.Tombstones, error] {
	return viewed(d, func(tx *bbolt.Tx, yield func(*metastorev1.Tombstones, error) bool) {
		if eachRow(tx, tombstonesName, func(damaged func(error) bool, _, value []byte) bool {
			return yieldTombstone(yield, damaged, value)
		}, yield) {
			eachRow(tx, plansName, func(damaged func(error) bool, _, value []byte) bool {
				encoded, err := planFields(value, planTombstones)
				if err != nil {
					return damaged(err)
				}
				for _, one := range encoded {
					if !yieldTombstone(yield, damaged, one) {
						return false
					}
				}
				return true
			}, yield)
		}
	})
}

// eachRow calls fn for each row of a top-level bucket, until fn returns false. A missing bucket counts as empty.
func eachRow[T any](tx *bbolt.Tx, name []byte, fn func(damaged func(error) bool, key, value []byte) bool, yield func(T, error) bool) bool {
	bucket := tx.Bucket(name)
	if bucket == nil {
		return true
	}
	cursor := bucket.Cursor()
	for key, value := cursor.First(); key != nil; key, value = cursor.Next() {
		damaged := func(err error) bool {
			var none T
			return yield(none, &DamageError{path(name, key), err})
		}
		more := false
		if value == nil {
			more = damaged(errors.New("found a BoltDB bucket where a row is expected"))
		} else {
			more = fn(damaged, key, value)
		}
		if !more {
			return false
		}
	}
	return true
}

// yieldTombstone decodes a message, and yields its block tombstone and its shard tombstone separately.
func yieldTombstone(yield func(*metastorev1.Tombstones, error) bool, damaged func(error) bool, encoded []byte) bool {
	tombstone := &metastorev1.Tombstones{}
	if err := tombstone.UnmarshalVT(encoded); err != nil {
		return damaged(fmt.Errorf("%w: not a tombstone: %w", errRow, err))
	}
	blocks, shard := tombstone.GetBlocks(), tombstone.GetShard()
	if blocks == nil && shard == nil {
		return damaged(fmt.Errorf("%w: an empty tombstone", errRow))
	}
	if blocks != nil {
		if err := checkBlocks(blocks); err != nil {
			return damaged(err)
		}
		if !yield(&metastorev1.Tombstones{Blocks: blocks}, nil) {
			return false
		}
	}
	if shard != nil {
		if err := checkShard(shard); err != nil {
			return damaged(err)
		}
		return yield(&metastorev1.Tombstones{Shard: shard}, nil)
	}
	return true
}

// maxTombstoneBlocks is a sanity limit, far above the number of blocks in a job.
const maxTombstoneBlocks = 1000

func checkBlocks(blocks *metastorev1.BlockTombstones) error {
	if err := checkNames(blocks.GetName(), blocks.GetTenant()); err != nil {
		return err
	}
	if n := len(blocks.GetBlocks()); n == 0 || n > maxTombstoneBlocks {
		return fmt.Errorf("%w: the tombstone lists %d blocks, want 1 to %d", errRow, n, maxTombstoneBlocks)
	}
	for _, id := range blocks.GetBlocks() {
		if _, err := metastorev1.ParseID(id); err != nil {
			return fmt.Errorf("%w: %w", errRow, err)
		}
	}
	return nil
}

func checkShard(shard *metastorev1.ShardTombstone) error {
	if err := checkNames(shard.GetName(), shard.GetTenant()); err != nil {
		return err
	}
	if shard.GetTimestamp() <= 0 || shard.GetDuration() <= 0 || shard.GetTimestamp()+shard.GetDuration() < 0 {
		return fmt.Errorf("%w: a shard tombstone has an invalid start (%d ns) or duration (%d ns)", errRow, shard.GetTimestamp(), shard.GetDuration())
	}
	return nil
}

func checkNames(name, tenant string) error {
	const nameMax = 8 << 10
	if name == "" || len(name) > nameMax || !utf8.ValidString(name) {
		return fmt.Errorf("%w: the tombstone's name has %d bytes, want 1 to %d bytes of UTF-8", errRow, len(name), nameMax)
	}
	if len(tenant) > metastorev1.MaxTenantBytes || !utf8.ValidString(tenant) {
		return fmt.Errorf("%w: the tenant's name has %d bytes, want at most %d bytes of UTF-8", errRow, len(tenant), metastorev1.MaxTenantBytes)
	}
	return nil
}

// planFields returns the values of one string or message field of an encoded plan.
func planFields(plan []byte, wanted protowire.Number) ([][]byte, error) {
	var found [][]byte
	for rest := plan; len(rest) > 0; {
		number, _, n := protowire.ConsumeField(rest)
		if n < 0 {
			return nil, fmt.Errorf("%w: not a job's plan: %w", errRow, protowire.ParseError(n))
		}
		field := rest[:n]
		rest = rest[n:]
		if number != wanted {
			continue
		}
		_, kind, tag := protowire.ConsumeTag(field)
		value, size := protowire.ConsumeBytes(field[tag:])
		if kind != protowire.BytesType || size < 0 {
			return nil, fmt.Errorf("%w: field %d of a job's plan is not a protobuf message", errRow, wanted)
		}
		found = append(found, value)
	}
	return found, nil
}
