//go:build cgo

package kv

import (
	"bytes"
	"math/rand/v2"
	"testing"

	czstd "github.com/DataDog/zstd"
	gozstd "github.com/klauspost/compress/zstd"
)

// Pebble compresses tables with zstd in C, but release 0.4.0 used a zstd in Go, with the options below. Upgrades and
// downgrades therefore need each library to read the other's blocks, into a buffer of the exact size.
func TestZstdLibrariesReadEachOther(t *testing.T) {
	encoder, err := gozstd.NewWriter(nil, gozstd.WithEncoderLevel(gozstd.SpeedFastest), gozstd.WithEncoderCRC(false),
		gozstd.WithZeroFrames(true), gozstd.WithWindowSize(128<<10))
	must(t, err)
	decoder, err := gozstd.NewReader(nil, gozstd.WithDecodeAllCapLimit(true))
	must(t, err)
	defer decoder.Close()
	random := rand.NewChaCha8([32]byte{})
	for _, size := range []int{1, 100, 8 << 10, 128<<10 + 1, 1 << 20} {
		for _, randomBytes := range []int{0, size / 2, size} {
			block := bytes.Repeat([]byte{'x'}, size)
			_, _ = random.Read(block[:randomBytes])

			got := make([]byte, size)
			_, err := czstd.NewCtx().DecompressInto(got, encoder.EncodeAll(block, nil))
			if err != nil || !bytes.Equal(got, block) {
				t.Errorf("C does not read Go's block of %d bytes, %d of them random: %v", size, randomBytes, err)
			}

			frame, err := czstd.NewCtx().CompressLevel(nil, block, 1)
			must(t, err)
			got, err = decoder.DecodeAll(frame, make([]byte, 0, size))
			if err != nil || !bytes.Equal(got, block) {
				t.Errorf("Go does not read C's block of %d bytes, %d of them random: %v", size, randomBytes, err)
			}
		}
	}
}
