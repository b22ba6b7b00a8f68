// Package zstd gives Pebble the functions that it calls in github.com/DataDog/zstd, implemented with the zstd library in
// Go that Skerry links anyway. The file go.work selects it. Both libraries write the standard format, so each reads the
// tables of the other.
package zstd

import (
	"io"
	"sync"

	"github.com/klauspost/compress/zstd"
)

// The constructors fail only for invalid options. Pebble has its own checksum for each block.
var (
	decoder = sync.OnceValues(func() (*zstd.Decoder, error) {
		return zstd.NewReader(nil, zstd.WithDecoderConcurrency(0), zstd.WithDecodeAllCapLimit(true))
	})
	encoder = sync.OnceValues(func() (*zstd.Encoder, error) {
		return zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderCRC(false),
			zstd.WithZeroFrames(true), zstd.WithWindowSize(windowBytes))
	})
)

// windowBytes bounds the memory of each encoder. Blocks are smaller, unless they hold one large row.
const windowBytes = 128 << 10

// Ctx compresses and decompresses blocks. It has no state.
type Ctx struct{}

// NewCtx returns a Ctx.
func NewCtx() Ctx { return Ctx{} }

// CompressBound returns the size of a buffer that can hold the compressed form of any n bytes.
func CompressBound(n int) int { return n + n>>8 + 64 }

// CompressLevel compresses src into dst, which must have the size of CompressBound. It ignores the level, because
// Skerry's stores ask only for the fastest.
func (Ctx) CompressLevel(dst, src []byte, _ int) ([]byte, error) {
	e, err := encoder()
	if err != nil {
		return nil, err
	}
	return e.EncodeAll(src, dst[:0]), nil
}

// DecompressInto decompresses src into dst, and returns the size of the result. It fails if dst is too small.
func (Ctx) DecompressInto(dst, src []byte) (int, error) {
	result, err := Decompress(dst[:len(dst):len(dst)], src)
	if err != nil {
		return 0, err
	}
	// The decoder does not promise to use the buffer that it is given. If it has, copy does nothing.
	return copy(dst, result), nil
}

// Decompress decompresses src, whose result must fit into the capacity of dst.
func Decompress(dst, src []byte) ([]byte, error) {
	d, err := decoder()
	if err != nil {
		return nil, err
	}
	return d.DecodeAll(src, dst[:0])
}

// NewWriterLevel returns a writer that compresses into w. Only the old Pebble inside dragonboat refers to it, and Skerry
// opens no store with that Pebble.
func NewWriterLevel(w io.Writer, _ int) io.WriteCloser {
	e, _ := zstd.NewWriter(w) // Only options can cause an error.
	return e
}
