package index

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// The timeline finds the index shards that hold an owner's data in a time range. A tenant's shard is owned by that tenant. A
// segment shard has one row for each tenant with datasets in it, and one row under the empty tenant for the whole shard.
//
// A row's key is
//
//	tenant span (8) | length, tenant | level (1) | start (8) | point (8) | partition (8) | shard (4) | kind (1)
//
// and its value is empty. The kind byte exists only in the stream keyspace, where it distinguishes a tenant's shards from segment
// shards. "tenant span" is the tenant's first point in the hash space, which keeps the rows of a range of tenants contiguous.
//
// Call the row's start field S. The shard's data begins within 15 minutes after S, and ends before S + window(level). So if a
// shard overlaps a query, its S is at most one window before the query's start. Finding these shards takes one seek and one scan
// per level, however many shards exist at other times. Each level's window is four times as long as that of the level below, so
// about a fifth or more of the scanned rows overlap the query.
//
// A shard without blocks has its rows at a special level (see the constant dormant) until the shard is dropped. Queries and tenant
// listings skip that level.

const (
	timelineQuantum = 15 * 60 * 1000 // milliseconds
	dormant         = 0xff
	maxLevel        = 23
)

// window returns the maximum length of an interval at the given level, in milliseconds.
func window(level int) uint64 {
	high, low := bits.Mul64(timelineQuantum, 1<<(2*min(level, 31)))
	if high > 0 {
		return math.MaxUint64
	}
	return low
}

// place is the position of a shard's time range in the timeline.
type place struct {
	level byte
	start int64
}

func placeOf(bounds Bounds, live bool) place {
	start := floor(bounds.Min)
	if !live {
		return place{dormant, start}
	}
	var length uint64
	if bounds.Max > start {
		length = uint64(bounds.Max) - uint64(start)
	}
	level := 0
	for level < maxLevel && length >= window(level) {
		level++
	}
	return place{byte(level), start}
}

func floor(at int64) int64 {
	down := at % timelineQuantum
	if down < 0 {
		down += timelineQuantum
	}
	if at < math.MinInt64+down {
		return math.MinInt64
	}
	return at - down
}

func timelineName(keyspace clusterv1.Keyspace) []byte {
	return append(rootName(keyspace), "-timeline"...)
}

func ownerKey(owner string) []byte {
	span, _ := clusterv1.TenantSpan(owner)
	key := binary.BigEndian.AppendUint64(make([]byte, 0, 64+len(owner)), span)
	return appendBytes(key, []byte(owner))
}

func (p place) append(to []byte) []byte {
	to = append(to, p.level)
	return binary.BigEndian.AppendUint64(to, uint64(p.start)^(1<<63))
}

const placeSize = 1 + 8

// Values of the kind byte in the timeline rows of the stream keyspace.
const (
	kindSegments = 0
	kindTenant   = 1
)

func timelineKey(owner string, p place, shard ShardKey) []byte {
	key := shard.appendFixed(p.append(ownerKey(owner)))
	switch {
	case shard.Segments():
		key = append(key, kindSegments)
	case shard.Keyspace == clusterv1.Keyspace_KEYSPACE_STREAM:
		key = append(key, kindTenant)
	}
	return key
}

// timelineRow is the decoded key of a timeline row.
type timelineRow struct {
	owner string
	place
	shard ShardKey
}

func decodeTimelineKey(keyspace clusterv1.Keyspace, key []byte) (timelineRow, error) {
	r := reader{rest: key}
	r.take(8)
	owner := r.bytes()
	stream := keyspace == clusterv1.Keyspace_KEYSPACE_STREAM
	want := placeSize + shardKeyFixed
	if stream {
		want++
	}
	if r.failed || len(r.rest) != want {
		return timelineRow{}, fmt.Errorf("%w: row %x of the timeline", errShardKey, key)
	}
	row := timelineRow{owner: string(owner)}
	row.level = r.rest[0]
	row.start = int64(binary.BigEndian.Uint64(r.rest[1:]) ^ (1 << 63))
	shard, err := decodeShardKey(keyspace, r.rest[placeSize:placeSize+shardKeyFixed])
	if !stream || key[len(key)-1] == kindTenant {
		shard.Tenant = row.owner
	}
	row.shard = shard
	return row, err
}

// moveInTimeline moves an owner's row for a shard to a new position. If the old position is nil, it only inserts the row. If the
// new position is nil, it only deletes the row.
func moveInTimeline(tx *kv.Tx, owner string, shard ShardKey, from, to *place) error {
	if from != nil && to != nil && *from == *to || from == nil && to == nil {
		return nil
	}
	rows, err := tx.CreateBucketIfNotExists(timelineName(shard.Keyspace))
	if err != nil {
		return err
	}
	if from != nil {
		if err := rows.Delete(timelineKey(owner, *from, shard)); err != nil {
			return err
		}
	}
	if to == nil {
		return nil
	}
	return rows.Put(timelineKey(owner, *to, shard), nil)
}

// owned calls fn for each of an owner's shards that may have data in the query's time range. It may also include shards that miss
// that range by up to the window of their timeline level.
func owned(tx *kv.Tx, keyspace clusterv1.Keyspace, owner string, query Bounds, fn func(ShardKey) error) error {
	rows := tx.Bucket(timelineName(keyspace))
	if rows == nil {
		return nil
	}
	prefix := slices.Clip(ownerKey(owner))
	for level := 0; level <= maxLevel; level++ {
		first := place{byte(level), earliestStart(query.Min, level)}
		if first.start > query.Max {
			continue
		}
		end := append(prefix, dormant)
		if level < passedLevels {
			end = append(place{byte(level), query.Max}.append(prefix), beyondOwner...)
		}
		cursor := rows.RangeCursor(first.append(prefix), end)
		key, _ := cursor.First()
		for ; key != nil; key, _ = cursor.Next() {
			row, err := decodeTimelineKey(keyspace, key)
			if err != nil {
				return err
			}
			if int(row.level) != level {
				// Jump to this row's level, because the levels in between are empty.
				level = int(row.level) - 1
				break
			}
			if row.start > query.Max {
				break
			}
			if err := fn(row.shard); err != nil {
				return err
			}
		}
		cursor.Release()
		if key == nil && level >= passedLevels {
			break
		}
	}
	return nil
}

// passedLevels is the number of timeline levels that a shard's row passes through while the shard grows to the length of a partition. Each step
// leaves a deleted row behind. So a cursor in these levels is bounded by the query's time range; otherwise the store would step over the deleted
// rows of all later times and higher levels. For the levels above these, a single cursor finds the next level that is in use.
const passedLevels = 3

// earliestStart returns the earliest time at which an interval of the given level can start and still extend to the given time.
func earliestStart(reach int64, level int) int64 {
	back := window(level)
	if uint64(reach)-1<<63 < back { // subtracting the window would underflow; the left side is the distance from MinInt64
		return math.MinInt64
	}
	return int64(uint64(reach) - back)
}

func ownedBy(key, prefix []byte) bool {
	return len(key) > len(prefix) && string(key[:len(prefix)]) == string(prefix)
}

// fromBothEnds visits an owner's rows level by level, except those of shards without blocks. In each level it goes up from the first
// row until fn returns false, and then down from the last row until fn returns false again, or the two directions meet.
func fromBothEnds(tx *kv.Tx, keyspace clusterv1.Keyspace, owner string, fn func(row timelineRow, ascending bool) (bool, error)) error {
	rows := tx.Bucket(timelineName(keyspace))
	if rows == nil {
		return nil
	}
	prefix := ownerKey(owner)
	cursor := rows.PrefixCursor(prefix)
	defer cursor.Release()
	visit := func(key []byte, ascending bool) (bool, error) {
		row, err := decodeTimelineKey(keyspace, key)
		if err != nil {
			return false, err
		}
		return fn(row, ascending)
	}
	for key, _ := cursor.First(); ownedBy(key, prefix) && key[len(prefix)] != dormant; {
		level := key[len(prefix)]
		inLevel := func(key []byte) bool { return ownedBy(key, prefix) && key[len(prefix)] == level }
		for ; inLevel(key); key, _ = cursor.Next() {
			if more, err := visit(key, true); err != nil {
				return err
			} else if !more {
				break
			}
		}
		if !inLevel(key) {
			continue
		}
		stopped, nextLevel := bytes.Clone(key), append(bytes.Clone(prefix), level+1)
		cursor.Seek(nextLevel)
		for key, _ = cursor.Prev(); bytes.Compare(key, stopped) >= 0; key, _ = cursor.Prev() {
			if more, err := visit(key, false); err != nil {
				return err
			} else if !more {
				break
			}
		}
		key, _ = cursor.Seek(nextLevel)
	}
	return nil
}

// allOwned calls fn for every timeline row of an owner, including the rows of shards that have no blocks.
func allOwned(tx *kv.Tx, keyspace clusterv1.Keyspace, owner string, fn func(timelineRow) error) error {
	rows := tx.Bucket(timelineName(keyspace))
	if rows == nil {
		return nil
	}
	prefix := ownerKey(owner)
	cursor := rows.Cursor()
	defer cursor.Release()
	for key, _ := cursor.Seek(prefix); ownedBy(key, prefix); key, _ = cursor.Next() {
		row, err := decodeTimelineKey(keyspace, key)
		if err != nil {
			return err
		}
		if err := fn(row); err != nil {
			return err
		}
	}
	return nil
}

// ownersAt calls fn once for each owner that has a non-empty shard at a wanted point of the span. It seeks past the
// owner's remaining rows.
func ownersAt(tx *kv.Tx, span *clusterv1.RangeRef, wanted func(point uint64) bool, fn func(owner string) error) error {
	rows := tx.Bucket(timelineName(span.GetKeyspace()))
	if rows == nil {
		return nil
	}
	cursor := rows.Cursor()
	key, _ := cursor.First()
	if span.GetKeyspace() != clusterv1.Keyspace_KEYSPACE_STREAM {
		// The rows are sorted by each tenant's first point in the hash space. A range may start in the middle of a tenant's points,
		// so round its start down.
		key, _ = cursor.Seek(binary.BigEndian.AppendUint64(nil, span.GetLo()&^(1<<16-1)))
	}
	for key != nil {
		row, err := decodeTimelineKey(span.GetKeyspace(), key)
		if err != nil {
			return err
		}
		if !wanted(row.shard.Point) {
			if span.GetKeyspace() != clusterv1.Keyspace_KEYSPACE_STREAM && row.shard.Point > span.GetLo() && !withinTenant(row.shard.Point, span) {
				return nil
			}
			key, _ = cursor.Next()
			continue
		}
		if row.level != dormant { // rows of empty shards sort last, so if one comes first, the owner has no blocks in the span
			if err := fn(row.owner); err != nil {
				return err
			}
		}
		key, _ = cursor.Seek(append(ownerKey(row.owner), beyondOwner...))
	}
	return nil
}

// beyondOwner, appended to an owner's key, sorts after all rows of that owner.
var beyondOwner = bytes.Repeat([]byte{0xff}, placeSize+shardKeyFixed+2)

// withinTenant reports whether the given position and the span's last position lie in the same tenant's part of the hash space. If so,
// other shards of that tenant may still be inside the span.
func withinTenant(point uint64, span *clusterv1.RangeRef) bool {
	return span.GetHi() != 0 && point>>16 == (span.GetHi()-1)>>16
}
