package pyroscopedb

import (
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math"
	"time"
	"unicode/utf8"

	"go.etcd.io/bbolt"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// anonymous is the directory name for blocks without a tenant. A tenant that is actually named "-" uses the same directory.
const anonymous = "-"

var (
	indexKey   = []byte(".index")
	stringsKey = []byte(".strings")
)

// ErrPlace means that a BoltDB bucket has a malformed name. Its content is not read.
var ErrPlace = errors.New("the BoltDB bucket's name is malformed")

// Place is the partition, tenant and shard under which blocks are stored.
type Place struct {
	// Start and Duration describe the partition. Blocks are partitioned by their creation time.
	Start    time.Time
	Duration time.Duration
	// Directory is the tenant, or "-" for none.
	Directory string
	Shard     uint32
}

// String formats the place for messages.
func (p Place) String() string {
	return fmt.Sprintf("partition %s+%s, tenant %.64q, shard %d", p.Start.UTC().Format("2006-01-02T15:04Z"), p.Duration, p.Directory, p.Shard)
}

// Shard holds the blocks of one tenant and shard in one partition. It is valid only until the iterator advances.
type Shard struct {
	Place
	bucket *bbolt.Bucket
	names  [][]byte
}

// Shards yields all shards, sorted by partition, directory and shard. For a damaged bucket it yields a *DamageError, and
// continues.
func (d *DB) Shards() iter.Seq2[*Shard, error] {
	return viewed(d, func(tx *bbolt.Tx, yield func(*Shard, error) bool) {
		walk{yield: yield}.root(tx.Bucket(partitionName))
	})
}

// walk traverses the nested buckets down to the shards.
type walk struct {
	yield func(*Shard, error) bool
	names [][]byte
	place Place
}

// in returns a walk that has descended into the named bucket.
func (w walk) in(name []byte) walk {
	w.names = append(w.names[:len(w.names):len(w.names)], name)
	return w
}

// damaged yields a DamageError for the current path.
func (w walk) damaged(err error) bool {
	return w.yield(nil, &DamageError{path(w.names...), err})
}

func (w walk) root(bucket *bbolt.Bucket) bool {
	return w.in(partitionName).each(bucket, func(w walk, name []byte, bucket *bbolt.Bucket) bool {
		start, duration, err := decodePartition(name)
		if err != nil {
			return w.damaged(err)
		}
		w.place.Start, w.place.Duration = start, duration
		return w.each(bucket, walk.directory)
	})
}

func (w walk) directory(name []byte, bucket *bbolt.Bucket) bool {
	if !utf8.Valid(name) || len(name) > metastorev1.MaxTenantBytes {
		return w.damaged(fmt.Errorf("%w: the tenant name (%d bytes) is too long or not UTF-8", ErrPlace, len(name)))
	}
	w.place.Directory = string(name)
	return w.each(bucket, walk.shard)
}

func (w walk) shard(name []byte, bucket *bbolt.Bucket) bool {
	if len(name) != 4 {
		return w.damaged(fmt.Errorf("%w: the shard name has %d bytes, want 4", ErrPlace, len(name)))
	}
	w.place.Shard = binary.BigEndian.Uint32(name)
	return w.yield(&Shard{w.place, bucket, w.names}, nil)
}

// each calls the given function for each nested bucket. It stops and returns false as soon as that function returns false.
func (w walk) each(bucket *bbolt.Bucket, down func(walk, []byte, *bbolt.Bucket) bool) bool {
	cursor := bucket.Cursor()
	for name, value := cursor.First(); name != nil; name, value = cursor.Next() {
		inner := w.in(name)
		if value != nil {
			if !inner.damaged(errors.New("found a value where a BoltDB bucket is expected")) {
				return false
			}
		} else if !down(inner, name, bucket.Bucket(name)) {
			return false
		}
	}
	return true
}

func decodePartition(name []byte) (time.Time, time.Duration, error) {
	if len(name) != 12 {
		return time.Time{}, 0, fmt.Errorf("%w: the partition name has %d bytes, want 12", ErrPlace, len(name))
	}
	start, seconds := binary.BigEndian.Uint64(name), binary.BigEndian.Uint32(name[8:])
	if start > math.MaxInt64 || seconds == 0 {
		return time.Time{}, 0, fmt.Errorf("%w: the partition has an invalid start (%d) or duration (%d s)", ErrPlace, start, seconds)
	}
	return time.Unix(0, int64(start)), time.Duration(seconds) * time.Second, nil
}

// Blocks yields the shard's blocks in id order, each with its own string table. For a damaged row it yields a *DamageError, and
// continues.
func (s *Shard) Blocks() iter.Seq2[*metastorev1.BlockMeta, error] {
	return func(yield func(*metastorev1.BlockMeta, error) bool) {
		yield = shielded(yield)
		err := guarded(func() error {
			s.rows(yield)
			return nil
		})
		if err != nil {
			yield(nil, err)
		}
	}
}

func (s *Shard) rows(yield func(*metastorev1.BlockMeta, error) bool) {
	damaged := func(key []byte, err error) bool {
		return yield(nil, &DamageError{path(append(s.names[:len(s.names):len(s.names)], key)...), err})
	}
	table := s.strings()
	if table.fault != nil && !damaged(stringsKey, table.fault) {
		return
	}
	resolver := newResolver(table)
	cursor := s.bucket.Cursor()
	for key, value := cursor.First(); key != nil; key, value = cursor.Next() {
		if string(key) == string(stringsKey) {
			continue
		}
		block, err := s.row(resolver, key, value)
		if err != nil {
			if !damaged(key, err) {
				return
			}
		} else if block != nil && !yield(block, nil) {
			return
		}
	}
}

// row decodes the block in a row. It returns nil for a row that does not hold a block.
func (s *Shard) row(resolver *resolver, key, value []byte) (*metastorev1.BlockMeta, error) {
	if string(key) == string(indexKey) {
		// The .index row only holds time bounds, which Skerry derives from the blocks. In older files it has 16 bytes, or is
		// missing.
		if n := len(value); n != 16 && n != 24 {
			return nil, fmt.Errorf("%w: %d bytes, want 24", errRow, n)
		}
		return nil, nil
	}
	if value == nil {
		return nil, errors.New("found a BoltDB bucket where a block is expected")
	}
	return resolver.block(key, value, s.Place)
}

func (s *Shard) strings() *stringTable {
	table := newStringTable()
	bucket := s.bucket.Bucket(stringsKey)
	if bucket == nil {
		return table
	}
	cursor := bucket.Cursor()
	for key, value := cursor.First(); key != nil; key, value = cursor.Next() {
		table.add(key, value)
	}
	return table
}
