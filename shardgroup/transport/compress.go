package transport

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/klauspost/compress/zstd"
)

// If both sides agree in the handshake, the payloads of the caller's larger frames form one zstd stream, which is
// flushed after each frame. Most of a block's metadata also occurs in earlier messages, so a stream is about a third of
// the size of messages that are compressed alone. A compressed payload has these fields:
//
//	CRC32C of the original 4, length of the original as a varint, zstd blocks

// windowBytes is how far the stream refers back. It bounds the memory of both sides, and is part of the protocol.
const windowBytes = 1 << 20

// compressBytesMin leaves out frames with only a few heartbeats or responses. They are most of a query's frames, and
// compressing them took 6 % of its CPU time.
const compressBytesMin = 384

// compressor is the sending end of a stream. After an error it must not be used again.
type compressor struct {
	encoder *zstd.Encoder
	frame   bytes.Buffer
}

func newCompressor() (c *compressor, err error) {
	c = &compressor{}
	// What does not repeat is mostly ids and offsets, so entropy coding would double the CPU time for little gain.
	c.encoder, err = zstd.NewWriter(&c.frame, zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithNoEntropyCompression(true),
		zstd.WithWindowSize(windowBytes), zstd.WithEncoderConcurrency(1), zstd.WithEncoderCRC(false))
	return c, err
}

// compress returns room for a header, followed by the compressed payload. The result is valid until the next call.
func (c *compressor) compress(original []byte) ([]byte, error) {
	if c.frame.Cap() > keepBytesMax {
		c.frame = bytes.Buffer{}
	}
	c.frame.Reset()
	start := append(c.frame.AvailableBuffer(), make([]byte, headerBytes)...)
	start = binary.BigEndian.AppendUint32(start, crc32.Checksum(original, castagnoli))
	c.frame.Write(binary.AppendUvarint(start, uint64(len(original))))
	if _, err := c.encoder.Write(original); err != nil {
		return nil, err
	}
	err := c.encoder.Flush()
	return c.frame.Bytes(), err
}

// decompressor is the receiving end of a stream. It runs no goroutine, so it need not be closed.
type decompressor struct {
	decoder  *zstd.Decoder
	blocks   bytes.Reader
	original bytes.Buffer
}

func newDecompressor() (d *decompressor, err error) {
	d = &decompressor{}
	d.decoder, err = zstd.NewReader(&d.blocks, zstd.WithDecoderMaxWindow(windowBytes), zstd.WithDecoderMaxMemory(windowBytes),
		zstd.WithDecoderConcurrency(1))
	return d, err
}

// decompress returns the original of a payload, which is valid until the next call. It fails with ErrFrame.
func (d *decompressor) decompress(payload []byte, bytesMax int) ([]byte, error) {
	length, n := binary.Uvarint(payload[min(len(payload), crc32.Size):])
	if n <= 0 || length == 0 || length > uint64(bytesMax) {
		return nil, fmt.Errorf("%w: it has %d bytes after decompression, and 1 to %d are allowed", ErrFrame, length, bytesMax)
	}
	if d.original.Cap() > keepBytesMax {
		d.original = bytes.Buffer{}
	}
	d.original.Reset()
	d.blocks.Reset(payload[crc32.Size+n:])
	if _, err := io.CopyN(&d.original, d.decoder, int64(length)); err != nil {
		return nil, fmt.Errorf("%w: it cannot be decompressed: %v", ErrFrame, err)
	}
	if d.blocks.Len() > 0 || crc32.Checksum(d.original.Bytes(), castagnoli) != binary.BigEndian.Uint32(payload) {
		return nil, fmt.Errorf("%w: it is corrupt after decompression", ErrFrame)
	}
	return d.original.Bytes(), nil
}
