package wirecodec

import (
	"bytes"
	"io"
	"sync"
	"testing"

	"github.com/golang/snappy"
	"google.golang.org/grpc/encoding"
)

// Our snappy codec must be compatible with golang/snappy, which Pyroscope's clients use.
func TestSnappyIsThatOfOthers(t *testing.T) {
	compressor := encoding.GetCompressor("snappy")
	var all sync.WaitGroup
	for _, content := range []string{"", "a", string(bytes.Repeat([]byte("metadata "), 100_000)), answerContent} {
		all.Go(func() {
			for range 3 { // readers and writers are used again
				var ours, theirs bytes.Buffer
				w, err := compressor.Compress(&ours)
				if err != nil {
					t.Error(err)
					return
				}
				if _, err := io.WriteString(w, content); err != nil {
					t.Error(err)
				}
				if err := w.Close(); err != nil {
					t.Error(err)
				}
				if got, err := io.ReadAll(snappy.NewReader(&ours)); err != nil || string(got) != content {
					t.Errorf("they read %d bytes of %d, %v", len(got), len(content), err)
				}

				their := snappy.NewBufferedWriter(&theirs)
				if _, err := io.WriteString(their, content); err != nil {
					t.Error(err)
				}
				if err := their.Close(); err != nil {
					t.Error(err)
				}
				whole := theirs.Bytes()
				if got, err := unpack(compressor, whole); err != nil || string(got) != content {
					t.Errorf("we read %d bytes of %d, %v", len(got), len(content), err)
				}
				if len(whole) > 0 {
					if _, err := unpack(compressor, whole[:len(whole)-1]); err == nil {
						t.Error("a message that was cut is taken for whole")
					}
				}
			}
		})
	}
	all.Wait()
}

// unpack decompresses a message in the same way as gRPC.
func unpack(compressor encoding.Compressor, compressed []byte) ([]byte, error) {
	r, err := compressor.Decompress(bytes.NewReader(compressed))
	if err != nil {
		return nil, err
	}
	defer r.(io.Closer).Close()
	return io.ReadAll(r)
}
