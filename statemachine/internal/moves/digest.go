package moves

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"
)

// Digest is the sum of the rows' SHA-256 hashes, modulo 2^256, so it does not depend on the order of the rows.
type Digest [4]uint64

// Add adds a row to the digest. It skips three kinds of rows that may legitimately differ between the source group and the target
// group. Records of deleted tenants may differ because all ranges of a group share them. Rows that map blocks and partitions to
// tombstones may point to the target's own tombstones. Records of replaced blocks expire in both groups during the move.
func (d *Digest) Add(row Row) {
	switch row.Name[0] {
	case tagDeletions, tagCompacted, tagBuried, tagReplaced:
		return
	}
	d.Count(row.Name, row.Value)
}

// Count is like Add, but skips no table.
func (d *Digest) Count(name, value []byte) {
	hash := sha256.New()
	for _, field := range [][]byte{name, value} {
		var length [8]byte
		binary.BigEndian.PutUint64(length[:], uint64(len(field)))
		hash.Write(length[:])
		hash.Write(field)
	}
	var sum [sha256.Size]byte
	hash.Sum(sum[:0])
	carry := uint64(0)
	for i := range d {
		d[i], carry = bits.Add64(d[i], binary.LittleEndian.Uint64(sum[8*i:]), carry)
	}
}

// Bytes returns the digest in its wire format.
func (d *Digest) Bytes() []byte {
	var b []byte
	for _, word := range d {
		b = binary.LittleEndian.AppendUint64(b, word)
	}
	return b
}
