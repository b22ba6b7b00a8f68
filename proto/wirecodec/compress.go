package wirecodec

import (
	"bufio"
	"io"
	"sync"

	"github.com/klauspost/compress/s2"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/gzip"
)

// Register every compression that Pyroscope's clients can be configured with. gRPC compresses a response in the same way as its request.
func init() {
	encoding.RegisterCompressor(&inPieces{Compressor: encoding.GetCompressor(gzip.Name)})
	encoding.RegisterCompressor(&inPieces{Compressor: &framedSnappy{}})
}

// pieceBytes is the size of the buffers that hold a compressed message; the last may be smaller. See Memory.Pool.
const pieceBytes = 64 << 10

// inPieces wraps a compressor, and collects its output into chunks of pieceBytes. This saves allocations, because gRPC allocates one
// buffer for each write, and gzip writes only a few hundred bytes at a time.
type inPieces struct {
	encoding.Compressor
	writers sync.Pool
}

type pieceWriter struct {
	io.WriteCloser
	pieces *bufio.Writer
	pool   *sync.Pool
}

// Compress implements encoding.Compressor.
func (c *inPieces) Compress(to io.Writer) (io.WriteCloser, error) {
	pieces, ok := c.writers.Get().(*bufio.Writer)
	if !ok {
		pieces = bufio.NewWriterSize(nil, pieceBytes)
	}
	pieces.Reset(to)
	compressing, err := c.Compressor.Compress(pieces)
	if err != nil {
		return nil, err
	}
	return &pieceWriter{compressing, pieces, &c.writers}, nil
}

// Close must be called once.
func (w *pieceWriter) Close() error {
	err := w.WriteCloser.Close()
	if err == nil {
		err = w.pieces.Flush()
	}
	w.pieces.Reset(nil)
	w.pool.Put(w.pieces)
	return err
}

// framedSnappy is snappy's framing format, not its block format.
type framedSnappy struct{ readers, writers sync.Pool }

// Name returns the name that clients use in the grpc-encoding header.
func (*framedSnappy) Name() string { return "snappy" }

type snappyWriter struct {
	*s2.Writer
	pool *sync.Pool
}

// Compress implements encoding.Compressor.
func (c *framedSnappy) Compress(to io.Writer) (io.WriteCloser, error) {
	w, ok := c.writers.Get().(*snappyWriter)
	if !ok {
		w = &snappyWriter{s2.NewWriter(nil, s2.WriterSnappyCompat(), s2.WriterConcurrency(1)), &c.writers}
	}
	w.Reset(to)
	return w, nil
}

// Close must be called once.
func (w *snappyWriter) Close() error {
	err := w.Writer.Close()
	w.Reset(nil)
	w.pool.Put(w)
	return err
}

// snappyBlockBytes is the maximum block size of snappy's framing format.
const snappyBlockBytes = 64 << 10

type snappyReader struct {
	*s2.Reader
	pool *sync.Pool
}

// Decompress implements encoding.Compressor. gRPC closes the returned reader.
func (c *framedSnappy) Decompress(from io.Reader) (io.Reader, error) {
	r, ok := c.readers.Get().(*snappyReader)
	if !ok {
		r = &snappyReader{s2.NewReader(nil, s2.ReaderMaxBlockSize(snappyBlockBytes)), &c.readers}
	}
	r.Reset(from)
	return r, nil
}

// Close must be called once.
func (r *snappyReader) Close() error {
	r.Reset(nil)
	r.pool.Put(r)
	return nil
}
