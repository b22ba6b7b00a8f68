package index

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"math"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// PartitionSeconds is the length of a partition. Blocks are partitioned by the creation time in their ID, into 6-hour windows
// (UTC).
const PartitionSeconds = 6 * 60 * 60

// ShardKey identifies an index shard, which holds the blocks of one tenant and data shard in one partition. Segment shards
// have an empty tenant.
type ShardKey struct {
	Keyspace clusterv1.Keyspace
	Point    uint64
	// Partition is the start of the partition, in Unix seconds.
	Partition uint64
	Shard     uint32
	Tenant    string
}

// KeyOf returns the index shard that a block belongs to.
func KeyOf(id ulid.ULID, tenant string, shard uint32) ShardKey {
	keyspace, point := clusterv1.BlockPoint(tenant, shard)
	return ShardKey{keyspace, point, PartitionOf(id), shard, tenant}
}

// PartitionOf returns the start of a block's partition, in Unix seconds.
func PartitionOf(id ulid.ULID) uint64 {
	seconds := id.Time() / 1000
	return seconds - seconds%PartitionSeconds
}

// Segments reports whether the shard holds segments, which are shared by many tenants.
func (k ShardKey) Segments() bool {
	return k.Keyspace == clusterv1.Keyspace_KEYSPACE_STREAM && k.Tenant == ""
}

const shardKeyFixed = 8 + 8 + 4

func (k ShardKey) encode() []byte {
	return append(k.appendFixed(make([]byte, 0, shardKeyFixed+len(k.Tenant))), k.Tenant...)
}

// appendFixed appends the fixed-size fields of the key.
func (k ShardKey) appendFixed(to []byte) []byte {
	to = binary.BigEndian.AppendUint64(to, k.Point)
	to = binary.BigEndian.AppendUint64(to, k.Partition)
	return binary.BigEndian.AppendUint32(to, k.Shard)
}

var errShardKey = errors.New("index: malformed shard key")

func decodeShardKey(keyspace clusterv1.Keyspace, key []byte) (ShardKey, error) {
	if len(key) < shardKeyFixed {
		return ShardKey{}, errShardKey
	}
	return ShardKey{
		Keyspace:  keyspace,
		Point:     binary.BigEndian.Uint64(key[0:]),
		Partition: binary.BigEndian.Uint64(key[8:]),
		Shard:     binary.BigEndian.Uint32(key[16:]),
		Tenant:    string(key[shardKeyFixed:]),
	}, nil
}

// compareShardKeys orders shards as responses require: by tenant and data shard. Ties are ordered as they are on disk.
func compareShardKeys(a, b ShardKey) int {
	return cmp.Or(
		cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Shard, b.Shard),
		cmp.Compare(a.Keyspace, b.Keyspace), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Point, b.Point),
	)
}

func rootName(keyspace clusterv1.Keyspace) []byte {
	if keyspace == clusterv1.Keyspace_KEYSPACE_STREAM {
		return []byte("stream")
	}
	return []byte("tenant")
}

// LongLived returns the names of the root buckets whose rows stay until they expire.
func LongLived() []string {
	const tenants = clusterv1.Keyspace_KEYSPACE_TENANT
	return []string{string(partitionsName), string(rootName(tenants)), string(timelineName(tenants))}
}

// Tags of the rows in a shard's bucket.
const (
	tagBlock    = 'b'
	tagTenant   = 'o'
	tagPostings = 'p'
	tagMasks    = 'q'
	// The record, strings and series have adjacent tags, because a query reads them first and in this order.
	tagRecord  = 'r'
	tagStrings = 's'
	tagSeries  = 't'
	tagID      = 'u'
)

func numberedKey(tag byte, number uint32) []byte {
	return binary.BigEndian.AppendUint32(append(make([]byte, 0, 1+4), tag), number)
}

// postingsKey returns the key of one of a postings node's two rows. tag is tagPostings or tagMasks.
func postingsKey(tag byte, level int, number uint32) []byte {
	return binary.BigEndian.AppendUint32([]byte{tag, byte(level)}, number)
}

func idKey(id ulid.ULID) []byte { return append(append(make([]byte, 0, 1+len(id)), tagID), id[:]...) }

func tenantKey(tenant string) []byte { return append([]byte{tagTenant}, tenant...) }

// Bounds is an inclusive range of data time, in Unix milliseconds. A shard's bounds never shrink.
type Bounds struct{ Min, Max int64 }

// emptyBounds is the empty time range. It overlaps no query, and widening it to include some bounds b gives exactly b.
var emptyBounds = Bounds{math.MaxInt64, math.MinInt64}

func (b *Bounds) widen(other Bounds) {
	b.Min = min(b.Min, other.Min)
	b.Max = max(b.Max, other.Max)
}

// overlaps reports whether two inclusive time ranges overlap. Widening b never turns a match into a miss. So if a shard's bounds
// do not overlap a query, none of the shard's blocks does. That also holds for reversed ranges, where Min is greater than Max.
func (b Bounds) overlaps(query Bounds) bool { return b.Min <= query.Max && b.Max >= query.Min }

// Record summarizes an index shard, so that its blocks need not be read.
type Record struct {
	Bounds
	Blocks uint64
	// ObjectBytes is the total size of the blocks' objects.
	ObjectBytes uint64
	// Strings is the number of strings in the shard's dictionary, excluding the implicit "".
	Strings uint32
	// Series is the number of series in the shard's dictionary.
	Series uint32
	// Next is the number that the next added block will get.
	Next uint32
	// Settled is used only for segment shards. It is the number of the first block that the stored per-tenant time bounds do not
	// cover yet.
	Settled uint32
	// Born identifies the shard's generation: it is the index of the Raft entry at which the numbering of strings, series and
	// blocks last started from zero. Within a generation, numbers are never changed or reused.
	Born uint64
	// Revision is the index of the Raft entry that last changed the shard. Equal revisions mean equal contents on every replica.
	Revision uint64
	// Vacant means that the shard has never had a block: see Writer.Create.
	Vacant bool
}

const (
	recordFormat = 3
	// vacantFormat replaces recordFormat in the record of a vacant shard.
	vacantFormat = 4
	recordSize   = 1 + 8 + 8 + 8 + 8 + 4 + 4 + 4 + 4 + 8 + 8
	boundsSize   = 8 + 8
)

var errRecord = errors.New("index: malformed shard record")

func (r Record) encode() []byte {
	b := append(make([]byte, 0, recordSize), recordFormat)
	if r.Vacant {
		b[0] = vacantFormat
	}
	b = r.Bounds.append(b)
	for _, word := range []uint64{r.Blocks, r.ObjectBytes, r.Born, r.Revision} {
		b = binary.BigEndian.AppendUint64(b, word)
	}
	for _, word := range []uint32{r.Strings, r.Series, r.Next, r.Settled} {
		b = binary.BigEndian.AppendUint32(b, word)
	}
	return b
}

// DecodeRecord reads the value of a shard's record row.
func DecodeRecord(b []byte) (Record, error) {
	if len(b) != recordSize || b[0] != recordFormat && b[0] != vacantFormat {
		return Record{}, errRecord
	}
	vacant := b[0] == vacantFormat
	bounds, err := decodeBounds(b[1 : 1+boundsSize])
	b = b[1+boundsSize:]
	return Record{
		Bounds:      bounds,
		Blocks:      binary.BigEndian.Uint64(b[0:]),
		ObjectBytes: binary.BigEndian.Uint64(b[8:]),
		Born:        binary.BigEndian.Uint64(b[16:]),
		Revision:    binary.BigEndian.Uint64(b[24:]),
		Strings:     binary.BigEndian.Uint32(b[32:]),
		Series:      binary.BigEndian.Uint32(b[36:]),
		Next:        binary.BigEndian.Uint32(b[40:]),
		Settled:     binary.BigEndian.Uint32(b[44:]),
		Vacant:      vacant,
	}, err
}

func (b Bounds) append(to []byte) []byte {
	to = binary.BigEndian.AppendUint64(to, uint64(b.Min))
	return binary.BigEndian.AppendUint64(to, uint64(b.Max))
}

func decodeBounds(b []byte) (Bounds, error) {
	if len(b) != boundsSize {
		return Bounds{}, errRecord
	}
	return Bounds{int64(binary.BigEndian.Uint64(b)), int64(binary.BigEndian.Uint64(b[8:]))}, nil
}

// reader decodes stored values. After the first failure, failed stays true and every method returns zero, so callers can check
// once at the end.
type reader struct {
	rest   []byte
	failed bool
}

func (r *reader) fail() { r.rest, r.failed = nil, true }

func (r *reader) uvarint() uint64 {
	if len(r.rest) > 0 && r.rest[0] < 0x80 { // fast path: most numbers fit in one byte
		v := r.rest[0]
		r.rest = r.rest[1:]
		return uint64(v)
	}
	return r.longUvarint()
}

func (r *reader) longUvarint() uint64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 {
		r.fail()
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

func (r *reader) varint() int64 {
	v := r.uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

// number reads a string or series number.
func (r *reader) number() int32 {
	v := r.uvarint()
	if v > math.MaxInt32 {
		r.fail()
		return 0
	}
	return int32(v)
}

func (r *reader) take(n uint64) []byte {
	if n > uint64(len(r.rest)) {
		r.fail()
		return nil
	}
	taken := r.rest[:n:n]
	r.rest = r.rest[n:]
	return taken
}

// bytes reads a length-prefixed byte string. The result aliases the input.
func (r *reader) bytes() []byte { return r.take(r.uvarint()) }

func appendNumber(to []byte, number int32) []byte {
	return binary.AppendUvarint(to, uint64(uint32(number)))
}

func appendBytes(to, field []byte) []byte {
	return append(binary.AppendUvarint(to, uint64(len(field))), field...)
}

// rowCursor reads rows of a shard by key. Reading the next row in key order costs one step, and any other row costs a seek.
type rowCursor struct {
	cursor     *kv.Cursor
	placed     bool
	key, value []byte
}

func newRowCursor(shard *kv.Bucket) *rowCursor { return &rowCursor{cursor: shard.LendingCursor()} }

// get returns a row's value, or nil if there is no such row. The value is valid until the next call.
func (c *rowCursor) get(key []byte) []byte {
	if c.placed && c.key != nil && bytes.Compare(c.key, key) < 0 {
		c.key, c.value = c.cursor.Next()
	}
	if !c.placed || !bytes.Equal(c.key, key) {
		c.key, c.value = c.cursor.Seek(key)
		c.placed = true
	}
	if !bytes.Equal(c.key, key) {
		return nil
	}
	return c.value
}
