package server

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/internal/shell"
)

// A start on a disk that something else has filled ends with one message, and works again once there is room.
func TestStartOnAFullDisk(t *testing.T) {
	for want, content := range map[string][]byte{"no 8.0 MiB free": make([]byte, 1<<20), "only 0 free inodes": nil} {
		t.Run(want, func(t *testing.T) {
			settings, disk := testSettings(t, config.CommandServe), t.TempDir()
			if err := syscall.Mount("tmpfs", disk, "tmpfs", 0, "size=400m,nr_inodes=1000"); err != nil {
				t.Skipf("no tmpfs can be mounted here: %v", err)
			}
			t.Cleanup(func() { _ = syscall.Unmount(disk, syscall.MNT_DETACH) })
			settings.DataDir = filepath.Join(disk, "data")
			serves := func(t *testing.T) {
				s := startProcess(t, settings)
				eventually(t, "the process to be ready", func() bool { return s.ready() == nil })
			}
			t.Run("before", serves)
			other := filepath.Join(disk, "other")
			for i, err := 0, os.Mkdir(other, 0o700); err == nil; i++ {
				err = os.WriteFile(filepath.Join(other, fmt.Sprint(i)), content, 0o600)
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			err := Run(ctx, settings, shell.Catalog(nil), io.Discard, zap.NewNop())
			if text := fmt.Sprint(err); !strings.Contains(text, want) || !strings.Contains(text, "The data directory takes") {
				t.Errorf("the start ends with: %v", err)
			}
			if err := os.RemoveAll(other); err != nil {
				t.Fatal(err)
			}
			t.Run("afterwards", serves)
		})
	}
}
