// Package blockfile reads files of block metadata, one block at a time. Its memory use is bounded by the size limit of one block.
//
// The first byte identifies which of three formats a file has:
//
//	framed  A sequence of blocks, each a 4-byte big-endian length followed by that many bytes of protobuf. No length exceeds
//	        BlockBytesMax, so the first byte is 0 to 6. A bare block cannot start that way: such a byte would denote protobuf
//	        field 0, which does not exist.
//	JSON    Protobuf's JSON mapping (one object, several, or an array of them), or a ReadableList. After white space the first
//	        byte is { or [. A bare block cannot start that way: both bytes open a protobuf group, and the metadata has none.
//	bare    A single block in protobuf. Any other first byte means this format.
//
// Because the first byte decides the format, the input is read only once, and an error can name the format and the position of
// the damage.
package blockfile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"

	"github.com/skerrydb/skerry/internal/textfile"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// BlockBytesMax is the size limit of an encoded block. A larger gRPC message can be neither sent nor received.
const BlockBytesMax = 100 << 20

const (
	readBytes  = 64 << 10
	lengthSize = 4
)

// Blocks yields the blocks of a file in any of the formats. An error ends the sequence, and so does the first invalid
// block: an endless run of zeros decodes as empty blocks. A file that is empty or only white space yields no blocks.
func Blocks(r io.Reader) iter.Seq2[*metastorev1.BlockMeta, error] {
	return func(yield func(*metastorev1.BlockMeta, error) bool) {
		for block, err := range blocks(r, BlockBytesMax) {
			if err == nil {
				err = metastorev1.ValidateBlock(block)
			}
			if !yield(block, err) || err != nil {
				return
			}
		}
	}
}

// blocks decodes a file without validating its blocks. The size limit of one block must not exceed BlockBytesMax.
func blocks(r io.Reader, limit int64) iter.Seq2[*metastorev1.BlockMeta, error] {
	return func(yield func(*metastorev1.BlockMeta, error) bool) {
		// Stripping a byte-order mark is safe, because no encoded block starts with one.
		buffered := bufio.NewReaderSize(textfile.NewReader(r), readBytes)
		read, err := detect(buffered, limit)
		for err == nil {
			var block *metastorev1.BlockMeta
			if block, err = read(); err == nil && !yield(block, nil) {
				return
			}
		}
		if !errors.Is(err, io.EOF) {
			yield(nil, err)
		}
	}
}

// reader returns the next block. After the last block it returns io.EOF, not wrapped in another error.
type reader func() (*metastorev1.BlockMeta, error)

func detect(r *bufio.Reader, limit int64) (reader, error) {
	first, err := r.Peek(1)
	if err != nil {
		return nil, err
	}
	if first[0] <= BlockBytesMax>>24 {
		return (&framed{r: r, limit: limit}).next, nil
	}
	opening, err := firstVisible(r)
	if err != nil {
		return nil, err
	}
	if opening == '{' || opening == '[' {
		return newJSONReader(r, limit, opening == '[').next, nil
	}
	return (&bare{r: r, limit: limit}).next, nil
}

// firstVisible returns the first byte that is not white space, or io.EOF if there is none. It returns 0 if the white space fills
// the whole buffer, because such a file is unlikely to be JSON.
func firstVisible(r *bufio.Reader) (byte, error) {
	for n := 1; n <= r.Size(); n++ {
		head, err := r.Peek(n)
		if err != nil {
			return 0, err
		}
		switch c := head[n-1]; c {
		case ' ', '\t', '\r', '\n':
		default:
			return c, nil
		}
	}
	return 0, nil
}

type framed struct {
	r      *bufio.Reader
	limit  int64
	offset int64 // position of the next frame in the file
	buffer bytes.Buffer
}

func (f *framed) next() (*metastorev1.BlockMeta, error) {
	var prefix [lengthSize]byte
	if n, err := io.ReadFull(f.r, prefix[:]); err != nil {
		if n == 0 {
			return nil, err
		}
		return nil, f.broken("the length prefix is truncated after %d of %d bytes", n, lengthSize)
	}
	length := binary.BigEndian.Uint32(prefix[:])
	if int64(length) > f.limit {
		return nil, f.broken("length %d is over the limit of %d", length, f.limit)
	}
	// The buffer grows as data arrives, so a corrupt length cannot cause a large allocation.
	f.buffer.Reset()
	n, err := io.CopyN(&f.buffer, f.r, int64(length))
	if errors.Is(err, io.EOF) {
		return nil, f.broken("the block ends after %d of %d bytes", n, length)
	}
	if err != nil {
		return nil, err
	}
	block, err := decode(f.buffer.Bytes())
	if err != nil {
		return nil, f.broken("%w", err)
	}
	f.offset += lengthSize + int64(length)
	return block, nil
}

func (f *framed) broken(format string, args ...any) error {
	return fmt.Errorf("frame at byte %d: %w", f.offset, fmt.Errorf(format, args...))
}

type bare struct {
	r     io.Reader
	limit int64
	done  bool
}

func (b *bare) next() (*metastorev1.BlockMeta, error) {
	if b.done {
		return nil, io.EOF
	}
	b.done = true
	encoded, err := io.ReadAll(io.LimitReader(b.r, b.limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(encoded)) > b.limit {
		return nil, fmt.Errorf("the file is neither framed nor JSON, and is over the limit of %d bytes for one block", b.limit)
	}
	block, err := decode(encoded)
	if err != nil {
		return nil, fmt.Errorf("the file is neither framed nor JSON, and is %w", err)
	}
	return block, nil
}

func decode(encoded []byte) (*metastorev1.BlockMeta, error) {
	block := new(metastorev1.BlockMeta)
	if err := block.UnmarshalVT(encoded); err != nil {
		return nil, fmt.Errorf("not valid block metadata: %w", err)
	}
	return block, nil
}

// WriteFrame writes a block in the framed format.
func WriteFrame(w io.Writer, block *metastorev1.BlockMeta) error {
	size := block.SizeVT()
	if size > BlockBytesMax {
		return fmt.Errorf("block %.64q has %d bytes, over the limit of %d", block.GetId(), size, BlockBytesMax)
	}
	frame := make([]byte, lengthSize+size)
	binary.BigEndian.PutUint32(frame, uint32(size))
	if _, err := block.MarshalToSizedBufferVT(frame[lengthSize:]); err != nil {
		return err
	}
	_, err := w.Write(frame)
	return err
}
