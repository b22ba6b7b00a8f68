package main

import (
	"path/filepath"
	"testing"

	"github.com/skerrydb/skerry/storage/objects"
)

// The backup lacks a block of 40 days, whose object is still there. The server's settings decide whether it has expired.
func TestRestoreUsesTheServersPeriod(t *testing.T) {
	t.Parallel()
	const partitionsIn40Days = 160
	blocks := history("shop", 1, partitionsIn40Days)
	for setting, want := range map[string]int{
		"-retention-period=31d": 1, "-retention-period=90d": 2, "-metastore.index.cleanup-interval=0": 2,
	} {
		dir, saved, restored := t.TempDir(), t.TempDir(), filepath.Join(t.TempDir(), "restored")
		bucket, storage := must(objects.OpenFolder(dir)), "-storage.filesystem.dir="+dir
		lost := startServe(t, t.TempDir(), "-groups", "1", storage)
		storeAndAdd(t, bucket, lost, blocks[:1])
		storeObject(t, bucket, blocks[len(blocks)-1])
		mustSkerry(t, "backup", "-to", saved, "-addr", lost.conn.Target())
		lost.stop()

		mustSkerry(t, "restore", "-from", saved, "-data-dir", restored, "-take-over", superseding(dir), storage, setting)
		if got := startServe(t, restored, storage, setting).blocksHeld(); int(got) != want {
			t.Errorf("with %s, the restored index has %v blocks, want %d", setting, got, want)
		}
	}
}
