package moves

import (
	"crypto/sha256"
	"encoding/binary"
	"math/bits"
)

// Digest is the sum of the digests of rows, modulo 2^256: it does not depend on their order.
type Digest [4]uint64

// Add counts a row. What groups know of deletions is left out: it is not of one range. So is which
// tombstone remembers a block or partition: there may be others of the target. Rows of replaced blocks are
// left out because they expire on both sides while the range moves.
func (d *Digest) Add(row Row) {
	switch row.Name[0] {
	case tagDeletions, tagCompacted, tagBuried, tagReplaced:
		return
	}
	d.Count(row.Name, row.Value)
}

// Count counts a row, whatever its name means.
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

// Bytes returns the digest as it is sent.
func (d *Digest) Bytes() []byte {
	var b []byte
	for _, word := range d {
		b = binary.LittleEndian.AppendUint64(b, word)
	}
	return b
}
