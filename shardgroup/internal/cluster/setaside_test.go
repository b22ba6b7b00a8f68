package cluster

import (
	"os"
	"path/filepath"
	"testing"
	"uuid"
)

// SetAside moves all of a node's files into a subdirectory, even after a crash midway. The directory then counts as empty.
func TestSetAside(t *testing.T) {
	dir, old := t.TempDir(), uuid.New().String()
	id := Identity{Format: identityFormatFirst, ClusterID: uuid.New().String(), NodeID: old}
	if err := id.write(dir); err != nil {
		t.Fatal(err)
	}
	aside := filepath.Join(dir, "removed-"+old)
	for _, name := range []string{"store", "raft", "lost+found", "objects", "removed-other", "removed-" + old + "/store-moved-before-the-crash"} {
		if err := os.MkdirAll(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := SetAside(dir); err != nil || got != aside {
		t.Fatalf("set aside in %s, %v; want %s", got, err, aside)
	}
	for _, name := range []string{"store", "raft", "store-moved-before-the-crash", identityFile} {
		if _, err := os.Stat(filepath.Join(aside, name)); err != nil {
			t.Error(err)
		}
	}
	if fresh, err := LoadIdentity(dir, Waiting()); err != nil || fresh.NodeID == old {
		t.Errorf("the directory gives %+v, %v", fresh, err)
	}
	for _, name := range []string{"removed-other", "objects"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Error(err)
		}
	}
	empty := t.TempDir()
	if _, err := SetAside(empty); err == nil {
		t.Error("there is nothing to set aside, and it is no error")
	}
	if entries, err := os.ReadDir(empty); err != nil || len(entries) > 0 {
		t.Errorf("left in a directory without a node: %v, %v", entries, err)
	}
}
