package profileids

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
)

const (
	// indexMagic is the magic number of a TSDB index, and version 2.
	indexMagic = "\xba\xaa\xd7\x00\x02"
	// An index ends with a table of nine numbers and a checksum. The second and third number delimit the series.
	indexTableBytes = 9*8 + crc32.Size
	seriesAlignment = 16
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// fingerprints returns the fingerprint of each series in a dataset's TSDB index. Rows refer to a series by its position, which compaction
// changes, whereas the fingerprint stays. Each series is stored as its length, its content, which starts with the fingerprint, and a checksum.
//
// If the bytes are not an index, the result is empty, and any row that refers to a series is then unreadable.
func fingerprints(index []byte) (all []uint64, err error) {
	if len(index) < indexTableBytes || !bytes.HasPrefix(index, []byte(indexMagic)) {
		return nil, nil
	}
	table := index[len(index)-indexTableBytes:]
	start, end := binary.BigEndian.Uint64(table[8:]), binary.BigEndian.Uint64(table[16:])
	if start > end || end > uint64(len(index)) {
		return nil, fmt.Errorf("%w: the series are not within the index", ErrUnreadable)
	}
	for d := (decoder{left: index[start:end]}); len(d.left) > 0; {
		at := end - uint64(len(d.left))
		if d.take(-at % seriesAlignment); len(d.left) == 0 {
			break // Only padding was left.
		}
		entry, sum := d.take(d.unsigned()), d.take(crc32.Size)
		if d.err != nil || len(entry) < 8 || binary.BigEndian.Uint32(sum) != crc32.Checksum(entry, castagnoli) {
			return nil, fmt.Errorf("%w: series %d of the index is corrupt", ErrUnreadable, len(all))
		}
		all = append(all, binary.BigEndian.Uint64(entry))
	}
	return all, nil
}
