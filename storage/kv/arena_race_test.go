//go:build race

package kv

import (
	"bytes"
	"testing"
)

// A slice that is kept after its transaction must not look valid, wherever it lies in its block.
func TestReleasedBlocksAreOverwritten(t *testing.T) {
	a := arena{pool: &blockPool{}}
	a.copy([]byte("value"))
	block := a.borrowed[0]
	a.release()
	if got := bytes.Count(block[:], []byte{0xdb}); got != len(block) {
		t.Errorf("%d of %d bytes are overwritten", got, len(block))
	}
}
