package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/durable"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

func TestIdentityIsKept(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new", "data")
	first, err := LoadIdentity(dir, FoundedAlone())
	if err != nil {
		t.Fatal(err)
	}
	second, err := LoadIdentity(dir, FoundedAlone())
	if err != nil || second != first {
		t.Errorf("%+v, %v, want %+v", second, err, first)
	}
	other, err := LoadIdentity(t.TempDir(), FoundedAlone())
	if err != nil || other.ClusterID == first.ClusterID || other.NodeID == first.NodeID {
		t.Errorf("two clusters share an identity: %+v, %v", other, err)
	}
}

func TestIdentityRefusals(t *testing.T) {
	format := func(n int) string { return fmt.Sprintf(`"format":%d`, n) }
	known := format(identityFormat(Alone, clusterv1.FirstFormat))
	good := `{` + known + `,"cluster_id":"781759dd-31df-4f24-9cb7-a9d7db00a9ef","node_id":"ebb89aca-41bc-48f3-b0fd-217d7692dd8e"}`
	for name, test := range map[string]struct{ file, content, want string }{
		"newer format": {identityFile, strings.Replace(good, known, format(identityFormat(waited, clusterv1.MaxFormat)+1)+`,"more":{}`, 1),
			"run the release that wrote it"},
		"identity lost": {"store", "", "is missing, although the directory holds data"},
		"foreign files": {"photos.zip", "", "choose an empty or a new directory"},
		"empty":         {identityFile, "", "skerry replace NODE"},
		"no JSON":       {identityFile, "{", "skerry replace NODE"},
		"unknown field": {identityFile, strings.Replace(good, "node_id", "node", 1), "skerry replace NODE"},
		"no cluster":    {identityFile, `{` + known + `,"node_id":"ebb89aca-41bc-48f3-b0fd-217d7692dd8e"}`, "skerry replace NODE"},
		"older format":  {identityFile, strings.Replace(good, known, format(identityFormatFirst-1), 1), "start with an empty directory"},
		"no format":     {identityFile, strings.Replace(good, known, format(0), 1), "skerry replace NODE"},
	} {
		dir := t.TempDir()
		path := filepath.Join(dir, test.file)
		if err := os.WriteFile(path, []byte(test.content), 0o644); err != nil {
			t.Fatal(err)
		}
		_, err := LoadIdentity(dir, FoundedAlone())
		if !errors.Is(err, fault.ErrDataDir) || !strings.Contains(err.Error(), test.want) {
			t.Errorf("%s: %v", name, err)
		}
		if after, err := os.ReadFile(path); err != nil || string(after) != test.content {
			t.Errorf("%s: the file was changed", name)
		}
		if entries, _ := os.ReadDir(dir); len(entries) != 1 {
			t.Errorf("%s: files were added", name)
		}
	}
}

// A crash while the first identity was being written leaves a usable directory.
func TestIdentityAfterCrash(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, durable.TemporaryPrefix+identityFile), []byte(`{"form`), 0o644); err != nil {
		t.Fatal(err)
	}
	if _, err := LoadIdentity(dir, FoundedAlone()); err != nil {
		t.Error(err)
	}
}

func TestNewFileSystemIsEmpty(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "lost+found"), 0o700); err != nil {
		t.Fatal(err)
	}
	if _, err := LoadIdentity(dir, FoundedAlone()); err != nil {
		t.Error(err)
	}
}
