//go:build unix

package objects_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/skerrydb/skerry/storage/objects"
)

// Other users must be able to read objects, because distributors read placement rules from the folder.
func TestOthersReadObjects(t *testing.T) {
	for _, c := range []struct {
		umask               int
		file, directory     fs.FileMode
		readableByEverybody bool
	}{{0o022, 0o644, 0o755, true}, {0o027, 0o640, 0o750, false}} {
		root := openToAll(t)
		before := syscall.Umask(c.umask)
		defer syscall.Umask(before)
		folder, err := objects.OpenFolder(filepath.Join(root, "bucket"))
		if err != nil {
			t.Fatal(err)
		}
		if err := folder.Put(t.Context(), "a/put", []byte("content")); err != nil {
			t.Fatal(err)
		}
		if err := folder.PutIfAbsent(t.Context(), "a/absent", []byte("content")); err != nil {
			t.Fatal(err)
		}
		for name, want := range map[string]fs.FileMode{"": c.directory, "a": c.directory, "a/put": c.file, "a/absent": c.file} {
			path := filepath.Join(folder.Path(), name)
			info, err := os.Stat(path)
			if err != nil {
				t.Fatal(err)
			}
			if got := info.Mode().Perm(); got != want {
				t.Errorf("umask %03o: %q has mode %03o, want %03o", c.umask, name, got, want)
			}
			if want == c.file && os.Getuid() == 0 {
				if read := readAsNobody(path); read != c.readableByEverybody {
					t.Errorf("umask %03o: another user reads %q: %t", c.umask, name, read)
				}
			}
		}
	}
}

// openToAll returns a folder that every user may enter.
func openToAll(t *testing.T) string {
	root := t.TempDir()
	for _, directory := range []string{root, filepath.Dir(root)} { // the test's temporary directories are private by default
		if err := os.Chmod(directory, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func readAsNobody(path string) bool {
	const nobody = 65534
	cat := exec.Command("cat", path)
	cat.Dir = "/"
	cat.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: nobody}}
	content, err := cat.Output()
	return err == nil && string(content) == "content"
}
