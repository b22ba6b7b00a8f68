package shardgroup_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

// A disk has lost synced writes. The node fails with an error that says what to do, and does not vote, even after a restart.
func TestLogLosesItsEnd(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		cl.add(cl.node("a"), 0, 3)
		cl.stop("c")
		dir, before := filepath.Join(cl.dir, "c"), t.TempDir()
		halves := []string{"raft", "store"}
		for _, half := range halves {
			if err := os.CopyFS(filepath.Join(before, half), os.DirFS(filepath.Join(dir, half))); err != nil {
				t.Fatal(err)
			}
		}
		c := cl.start("c", nil)
		// Only a leader remembers what its followers acknowledged, so node c must not be the leader.
		if err := c.Drain(t.Context()); err != nil {
			t.Fatal(err)
		}
		blocks := cl.add(cl.node("a"), 3, 9)
		wantBlocks(t, c, rangeMapSoon(t, c), blocks)
		lost := c.ID()
		cl.stop("c")
		for _, half := range halves {
			if err := errors.Join(os.RemoveAll(filepath.Join(dir, half)), os.CopyFS(filepath.Join(dir, half), os.DirFS(filepath.Join(before, half)))); err != nil {
				t.Fatal(err)
			}
		}
		c, err := cl.open("c", nil)
		if err != nil {
			t.Fatal(err)
		}
		wantFault(t, c, "the Raft log lost its last entries")
		cl.stop("c")
		for range 2 {
			_, err := cl.open("c", nil)
			wantRefusal(t, "a log that lost its end", err, "skerry replace "+lost)
		}
		wantBlocks(t, cl.node("b"), rangeMapSoon(t, cl.node("b")), blocks)
	})
}
