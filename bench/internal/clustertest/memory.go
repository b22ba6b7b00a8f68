package clustertest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/bench/usage/cgroup"
)

// Memory is a control group below that of this process, which limits the memory of
// those in it: the kernel kills who needs more. See Process.Memory.
type Memory struct{ folder string }

// ErrNoMemory is wrapped by errors of NewMemory on machines that cannot do it.
var ErrNoMemory = errors.New("memory cannot be limited here")

// memories counts the groups of this process.
var memories atomic.Uint32

// NewMemory makes a group with so many bytes. Close must be called.
func NewMemory(bytes int64) (*Memory, error) {
	fault := errors.New("no control groups")
	for _, own := range cgroup.Groups(os.DirFS("/")) {
		m := &Memory{filepath.Join("/", own, fmt.Sprintf("skerry-test-%d-%d", os.Getpid(), memories.Add(1)))}
		if fault = os.Mkdir(m.folder, 0o755); fault != nil {
			continue
		}
		for _, name := range []string{"memory.max", "memory.limit_in_bytes"} {
			// Not created: a version that does not have it, or a group that may not limit.
			file, err := os.OpenFile(filepath.Join(m.folder, name), os.O_WRONLY, 0)
			if err != nil {
				fault = err
				continue
			}
			_, err = file.WriteString(strconv.FormatInt(bytes, 10))
			if fault = errors.Join(err, file.Close()); fault == nil {
				return m, nil
			}
		}
		fault = errors.Join(fault, m.Close())
	}
	return nil, fmt.Errorf("%w: %w", ErrNoMemory, fault)
}

// Command runs a command in the group from its first moment on.
func (m *Memory) Command(path string, args []string) *exec.Cmd {
	const enter = `echo $$ >"$0" && exec "$@"`
	return exec.Command("/bin/sh", append([]string{"-c", enter, filepath.Join(m.folder, "cgroup.procs"), path}, args...)...)
}

// Close takes the group away. All in it must have ended.
func (m *Memory) Close() error {
	var err error
	for range 100 { // the kernel lets go of the dead a moment later
		if err = os.Remove(m.folder); err == nil || errors.Is(err, os.ErrNotExist) {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	return err
}
