package kv

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/DataDog/zstd"
)

// These tests check what Pebble expects of the module that go.work replaces. They pass with the original too.

// Releases up to 0.3.0 compressed their tables with zstd in C, which has also made this frame.
func TestZstdReadsWhatCWrote(t *testing.T) {
	frame, err := hex.DecodeString("28b52ffd60da003d040042c50e12b0256d00d00b2418ba88dcb469e784ea52f082250f4b9242e1ef6c56adfa8b4a66dbfcb8" +
		"7346a5f677b72ba4f9e70ff53c53883006c020300401272070d314d60142c98994e4182206de97332f4d2bd63456d3766bc4" +
		"c636b6f14686ed76b7dd7eb79d11652ca3e00697b1e08defc645c35ea695b6b4d29666a57969459493c24ac42e")
	must(t, err)
	var want []byte
	for i := range 40 {
		want = fmt.Appendf(want, "service-%d ", i*i)
	}
	got := make([]byte, len(want))
	if n, err := zstd.NewCtx().DecompressInto(got, frame); err != nil || n != len(want) || !bytes.Equal(got, want) {
		t.Errorf("got %d bytes, %q, %v", n, got, err)
	}
	if _, err := zstd.NewCtx().DecompressInto(got[:len(got)-1], frame); err == nil {
		t.Error("a buffer that is too small is accepted")
	}
	if _, err := zstd.NewCtx().DecompressInto(got, frame[:len(frame)-1]); err == nil {
		t.Error("a truncated frame is accepted")
	}
}

// Pebble panics if the compressed block is not in the buffer that it has passed.
func TestZstdStaysInPebblesBuffers(t *testing.T) {
	random := rand.NewChaCha8([32]byte{})
	for _, size := range []int{0, 1, 100, 8 << 10, 128<<10 + 1, 1 << 20} {
		for _, randomBytes := range []int{0, size / 2, size} {
			block := make([]byte, size)
			_, _ = random.Read(block[:randomBytes])
			buffer := make([]byte, zstd.CompressBound(size))
			frame, err := zstd.NewCtx().CompressLevel(buffer, block, 1)
			if err != nil || &frame[0] != &buffer[0] {
				t.Fatalf("%d bytes, %d of them random, have left the buffer: %v", size, randomBytes, err)
			}
			got := make([]byte, size)
			if _, err := zstd.NewCtx().DecompressInto(got, frame); size > 0 && (err != nil || !bytes.Equal(got, block)) {
				t.Errorf("%d bytes, %d of them random, have changed: %v", size, randomBytes, err)
			}
		}
	}
}
