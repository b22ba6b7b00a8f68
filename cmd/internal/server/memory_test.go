package server

import (
	"math"
	"os"
	"path/filepath"
	"runtime/debug"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/server/memory"
	"github.com/skerrydb/skerry/internal/cgroup"
)

// Go's memory limit and the metric follow a limit that is set, raised, lowered and removed while the process runs. An unreadable limit changes nothing.
func TestMemoryLimitIsFollowed(t *testing.T) {
	t.Setenv("GOMEMLIMIT", "")
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		write := func(name, content string) {
			file := filepath.Join(dir, name)
			if os.MkdirAll(filepath.Dir(file), 0o700) != nil || os.WriteFile(file, []byte(content), 0o600) != nil {
				t.Fatalf("cannot write %s", file)
			}
		}
		write("proc/self/cgroup", "0::/")
		write("proc/self/mountinfo", "1 1 0:1 / /cgroup rw - cgroup2 cgroup2 rw")
		s := newServer(config.Default(config.CommandRouter), zap.NewNop())
		defer s.endStreams()
		none, _ := cgroup.Find(os.DirFS(dir))
		go s.followMemoryLimit(os.DirFS(dir), none, memory.Sizes{})
		for _, step := range []struct {
			file        string
			gauge, heap int64
		}{{"2000000000", 2e9, 18e8}, {"4000000000", 4e9, 36e8}, {"1000000000", 1e9, 9e8}, {"", 1e9, 9e8}, {"max", 0, math.MaxInt64}} {
			write("cgroup/memory.max", step.file)
			time.Sleep(memoryLimitInterval)
			synctest.Wait()
			families, err := s.metrics.Gather()
			var gauge int64
			for _, family := range families {
				if family.GetName() == "skerry_memory_limit_bytes" {
					gauge = int64(family.GetMetric()[0].GetGauge().GetValue())
				}
			}
			if heap := debug.SetMemoryLimit(-1); err != nil || gauge != step.gauge || heap != step.heap {
				t.Errorf("with the limit %s, the metric is %d and Go's limit %d; error: %v", step.file, gauge, heap, err)
			}
		}
	})
}
