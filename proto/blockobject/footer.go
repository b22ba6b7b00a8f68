package blockobject

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"google.golang.org/protobuf/proto"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// A footer consists of the block's metadata in protobuf, its length, and a CRC-32C checksum of both:
//
//	data … | metadata | length, 4 bytes | CRC-32C, 4 bytes
//	       ^ metadata_offset              big-endian
const (
	lengthSize   = 4
	checksumSize = 4
	trailerSize  = lengthSize + checksumSize
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrFooter is returned for data whose footer is missing or corrupt.
var ErrFooter = errors.New("no valid block footer")

// Encode returns the footer for a block. Like Pyroscope, it leaves Size at 0, because the object's size is not known yet when the
// footer is written. The caller must set MetadataOffset.
func Encode(block *metastorev1.BlockMeta) ([]byte, error) {
	block = proto.Clone(block).(*metastorev1.BlockMeta)
	block.Size = 0
	footer, err := block.MarshalVT()
	if err != nil {
		return nil, err
	}
	footer = binary.BigEndian.AppendUint32(footer, uint32(len(footer)))
	return binary.BigEndian.AppendUint32(footer, crc32.Checksum(footer, castagnoli)), nil
}

// Length returns the length of an object's footer. tail must hold at least the object's last 8 bytes.
func Length(tail []byte) (int64, error) {
	if len(tail) < trailerSize {
		return 0, fmt.Errorf("%w: the data has only %d bytes", ErrFooter, len(tail))
	}
	length := binary.BigEndian.Uint32(tail[len(tail)-trailerSize:])
	if length == 0 {
		return 0, fmt.Errorf("%w: its length is 0", ErrFooter)
	}
	return int64(length) + trailerSize, nil
}

// Decode returns the metadata in an object's footer. tail must hold the end of the object, including the whole footer.
func Decode(tail []byte) (*metastorev1.BlockMeta, error) {
	length, err := Length(tail)
	if err != nil {
		return nil, err
	}
	if length > int64(len(tail)) {
		return nil, fmt.Errorf("%w: its length is %d bytes, but only %d are available", ErrFooter, length, len(tail))
	}
	footer := tail[int64(len(tail))-length:]
	checked := footer[:len(footer)-checksumSize]
	if want, got := binary.BigEndian.Uint32(footer[len(checked):]), crc32.Checksum(checked, castagnoli); want != got {
		return nil, fmt.Errorf("%w: its checksum is %08x, want %08x", ErrFooter, got, want)
	}
	block := new(metastorev1.BlockMeta)
	if err := block.UnmarshalVT(footer[:len(footer)-trailerSize]); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrFooter, err)
	}
	return block, nil
}
