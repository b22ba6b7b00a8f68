package kv

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
)

// Row keys in the shared store have this layout. DESIGN.md has an example.
//
//	namespace = 'n' id(8, big endian)
//	meta row  = namespace 0x00
//	root      = namespace 0x01
//	key       = parent escape(name) 0x00 0x01
//	bucket    = parent escape(name) 0x00 0x02
//
// escape replaces each 0x00 in a name with 0x00 0xff. A bucket's row key is also the prefix of all rows inside it.
// Incrementing the last byte of that prefix gives the bucket's upper bound.
const (
	tagNamespace = 'n'

	areaMeta = 0x00
	areaRoot = 0x01

	byteEscape  = 0x00
	escapedZero = 0xff
	endKey      = 0x01
	endBucket   = 0x02
	endBoth     = 0x03

	namespaceLen = 1 + 8
)

// maxHolderBytes is the maximum row key length of a bucket that contains buckets. A row key consists of the names on the path
// from the root, plus two bytes per name and one extra byte for each zero byte in a name. The limit keeps a restore of a
// malicious stream from using more than a few hundred MB of memory.
//
// Real programs do not reach the limit. It allows 128 nesting levels with names of the maximum length (64 levels if every byte of
// the names is 0x00), or 350,000 levels with 10-byte names. For comparison, a transaction that creates nested buckets with 10-byte
// names reaches its 4 GiB size limit at about 26,000 levels.
const maxHolderBytes = 4 << 20

// elementKind distinguishes keys from nested buckets.
type elementKind byte

const (
	kindKey    elementKind = endKey
	kindBucket elementKind = endBucket
)

var errBadKey = errors.New("kv: malformed row key")

// appendNamespace appends the prefix of all rows of a namespace.
func appendNamespace(dst []byte, id uint64) []byte {
	dst = append(dst, tagNamespace)
	return binary.BigEndian.AppendUint64(dst, id)
}

// namespaceSpan returns the span [lower, upper) that holds all rows of a namespace.
func namespaceSpan(id uint64) (lower, upper []byte) {
	lower = appendNamespace(nil, id)
	if id == 1<<64-1 {
		return lower, []byte{tagNamespace + 1}
	}
	return lower, appendNamespace(nil, id+1)
}

// metaKey returns the key of a namespace's meta row, which holds its layout version and the ID of its last commit.
func metaKey(id uint64) []byte { return append(appendNamespace(nil, id), areaMeta) }

// rootPrefix returns the prefix of a namespace's root bucket.
func rootPrefix(id uint64) []byte { return append(appendNamespace(nil, id), areaRoot) }

// appendName appends the escaped name without its terminator.
func appendName(dst, name []byte) []byte {
	for {
		i := bytes.IndexByte(name, 0)
		if i < 0 {
			return append(dst, name...)
		}
		dst = append(dst, name[:i]...)
		dst = append(dst, byteEscape, escapedZero)
		name = name[i+1:]
	}
}

// appendElement appends the escaped name and its terminator, whose last byte is the given one.
func appendElement(dst, name []byte, end byte) []byte {
	return append(appendName(dst, name), byteEscape, end)
}

// prefixEnd returns the smallest key that is greater than all keys with the prefix. The prefix must contain a byte other than
// 0xff, as every row key does.
func prefixEnd(prefix []byte) []byte {
	end := bytes.Clone(prefix)
	for end[len(end)-1] == 0xff {
		end = end[:len(end)-1]
	}
	end[len(end)-1]++
	return end
}

// cutElement decodes the first path element of a row key from which the parent's prefix has been removed. It returns the name
// (appended to dst), the element's kind, and the remaining bytes.
func cutElement(dst, rest []byte) (name []byte, kind elementKind, tail []byte, err error) {
	name = dst
	for {
		i := bytes.IndexByte(rest, byteEscape)
		if i < 0 || i+1 >= len(rest) {
			return nil, 0, nil, errBadKey
		}
		name = append(name, rest[:i]...)
		end := rest[i+1]
		rest = rest[i+2:]
		switch end {
		case escapedZero:
			name = append(name, 0)
		case endKey, endBucket:
			if len(name) == len(dst) || (end == endKey && len(rest) > 0) {
				return nil, 0, nil, errBadKey
			}
			return name, elementKind(end), rest, nil
		default:
			return nil, 0, nil, errBadKey
		}
	}
}

// span holds the bounds of a bucket. The slices share one allocation and never change.
type span struct {
	prefix []byte // key of the bucket's own row, which is also the prefix of all rows inside the bucket
	lower  []byte // at or below the first row inside the bucket
	upper  []byte // above the last row inside the bucket
}

// newSpan makes the span of the bucket whose row is prefix, which it copies.
func newSpan(prefix []byte) span {
	n := len(prefix)
	buf := make([]byte, 0, 2*n+1)
	buf = append(buf, prefix...)
	buf = append(buf, 0)
	buf = append(buf, prefix...)
	buf[2*n]++
	return span{
		prefix: buf[:n:n],
		lower:  buf[: n+1 : n+1],
		upper:  buf[n+1:],
	}
}

// bucketRow is the value of a bucket's own row: its sequence number, and a flag that is set once the bucket has had a nested
// bucket. While the flag is clear, a put need not check whether a nested bucket has the same name as its key. So a put into a
// bucket that holds only keys needs no read.
type bucketRow struct {
	sequence uint64
	nests    bool
}

const (
	bucketRowLen  = 9
	bucketNests   = 0x01
	metaRowLen    = 9
	layoutVersion = 1
)

func (r bucketRow) encode() [bucketRowLen]byte {
	var buf [bucketRowLen]byte
	binary.BigEndian.PutUint64(buf[:8], r.sequence)
	if r.nests {
		buf[8] |= bucketNests
	}
	return buf
}

func decodeBucketRow(v []byte) (bucketRow, error) {
	if len(v) != bucketRowLen || v[8]&^bucketNests != 0 {
		return bucketRow{}, fmt.Errorf("kv: malformed bucket row of %d bytes", len(v))
	}
	return bucketRow{sequence: binary.BigEndian.Uint64(v), nests: v[8]&bucketNests != 0}, nil
}

// metaRow holds a namespace's layout version and the ID of its last commit.
type metaRow struct {
	txID uint64
}

func (r metaRow) encode() [metaRowLen]byte {
	var buf [metaRowLen]byte
	buf[0] = layoutVersion
	binary.BigEndian.PutUint64(buf[1:], r.txID)
	return buf
}

func decodeMetaRow(v []byte) (metaRow, error) {
	if len(v) > 0 && v[0] > layoutVersion {
		return metaRow{}, fmt.Errorf("kv: the namespace's layout version %d is newer than this binary's version %d: %w",
			v[0], layoutVersion, ErrNewerFormat)
	}
	if len(v) != metaRowLen || v[0] != layoutVersion {
		return metaRow{}, fmt.Errorf("kv: malformed meta row of %d bytes", len(v))
	}
	return metaRow{txID: binary.BigEndian.Uint64(v[1:])}, nil
}
