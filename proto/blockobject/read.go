package blockobject

import (
	"context"
	"fmt"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// FooterBytesMax is the longest footer that Read accepts. Larger metadata would not fit into a gRPC message.
const FooterBytesMax = 100 << 20

// firstBytes is the size of the first read from the end of an object. It is large enough for most footers, which saves a second
// request. Pyroscope reads only 256 bytes, but reading more is cheaper, because object stores charge by request rather than by byte.
const firstBytes = 4 << 10

// Bucket is the part of an object store that Read uses.
type Bucket interface {
	// GetRange reads the given number of bytes from an offset, or fewer if the object ends first. A negative offset counts from the
	// end. GetRange also returns the size of the whole object.
	GetRange(ctx context.Context, name string, offset, length int64) (content []byte, size int64, err error)
}

// Read returns the metadata in an object's footer. It sets Size and MetadataOffset from the actual object rather than from the footer,
// because readers depend on these two fields. It returns ErrFooter if there is no valid footer. If the bucket fails, it returns the
// bucket's error.
func Read(ctx context.Context, bucket Bucket, name string) (*metastorev1.BlockMeta, error) {
	tail, size, err := bucket.GetRange(ctx, name, -firstBytes, firstBytes)
	if err != nil {
		return nil, err
	}
	length, err := Length(tail)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	if length > size {
		return nil, fmt.Errorf("%s: %w: its length is %d bytes, but only %d are available", name, ErrFooter, length, size)
	}
	if length > FooterBytesMax {
		return nil, fmt.Errorf("%s: %w: its length is %d bytes, above the limit of %d", name, ErrFooter, length, FooterBytesMax)
	}
	if missing := length - int64(len(tail)); missing > 0 {
		front, sizeNow, err := bucket.GetRange(ctx, name, size-length, missing)
		if err != nil {
			return nil, err
		}
		if sizeNow != size || int64(len(front)) != missing {
			return nil, fmt.Errorf("%s was replaced while it was read", name)
		}
		tail = append(front, tail...)
	}
	block, err := Decode(tail)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	block.Size, block.MetadataOffset = uint64(size), uint64(size-length)
	return block, nil
}
