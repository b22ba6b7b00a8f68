package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/storage/objects"
)

// superseding returns the flag that names the owner of a bucket in a directory. A restore then does not watch that owner.
func superseding(bucket string) string {
	var record struct {
		ClusterID string `json:"cluster_id"`
	}
	content, _ := os.ReadFile(filepath.Join(bucket, "skerry-owner.json"))
	_ = json.Unmarshal(content, &record) // A bucket without an owner needs no name.
	return "-supersede=" + record.ClusterID
}

// Somebody tests a backup with the manual's command for a real loss.
func TestRestoreLeavesTheBucketToARunningServer(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel()
	dir, saved, restored := t.TempDir(), t.TempDir(), t.TempDir()
	bucket, storage, blocks := must(objects.OpenFolder(dir)), "-storage.filesystem.dir="+dir, history("shop", 1, 2)
	live := startServe(t, t.TempDir(), "-groups", "1", storage)
	storeAndAdd(t, bucket, live, blocks[:1])
	soon(t, "the server writes its marker", func() bool { return len(must(filepath.Glob(dir+"/skerry-marker-*.json"))) > 0 })
	mustSkerry(t, "backup", "-to", saved, "-addr", live.conn.Target())
	owner := func() []byte { return must(os.ReadFile(filepath.Join(dir, "skerry-owner.json"))) }
	before := owner()

	restore := []string{"restore", "-from", saved, "-data-dir", restored, "-take-over", storage}
	code, said := skerry(t, restore...)
	if code != 1 || len(must(os.ReadDir(restored))) > 0 || !bytes.Equal(owner(), before) || !strings.Contains(said, "is still running") {
		t.Fatalf("exit %d; the directory has %v; the owner record was %s, and is %s:\n%s", code, must(os.ReadDir(restored)), before, owner(), said)
	}
	storeAndAdd(t, bucket, live, blocks[1:])

	words := strings.Fields(said)
	wantExit(t, 0, "compaction is running", append(restore, words[len(words)-2:]...)...)
	if bytes.Equal(owner(), before) {
		t.Error("the printed flag has not changed the owner")
	}
}
