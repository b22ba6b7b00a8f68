package clustertest

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/internal/cgroup"
)

// Memory is a control group with a memory limit, near this process's own control group. The kernel kills a process that exceeds
// the limit. See Process.Memory.
type Memory struct{ folder string }

// ErrNoMemory means that this machine cannot limit memory. NewMemory wraps it.
var ErrNoMemory = errors.New("cannot limit memory on this machine")

// memories counts the control groups created so far, to give each a unique name.
var memories atomic.Uint32

// NewMemory creates a control group with the given memory limit. The caller must call Close.
func NewMemory(bytes int64) (*Memory, error) {
	fault := errors.New("no control groups")
	for _, own := range cgroup.Groups(os.DirFS("/")) {
		m := &Memory{filepath.Join(memoryParent("/"+own), fmt.Sprintf("skerry-test-%d-%d", os.Getpid(), memories.Add(1)))}
		fault = os.Mkdir(m.folder, 0o755)
		if fault != nil {
			continue
		}
		for _, name := range []string{"memory.max", "memory.limit_in_bytes"} {
			// Open the file without creating it. Each cgroup version has only one of the two files, and a group without the memory
			// controller has neither.
			file, err := os.OpenFile(filepath.Join(m.folder, name), os.O_WRONLY, 0)
			if err != nil {
				fault = err
				continue
			}
			_, err = file.WriteString(strconv.FormatInt(bytes, 10))
			fault = errors.Join(err, file.Close())
			if fault == nil {
				// With swap, the process would be slowed down instead of killed. Only version 2 has this file.
				_ = os.WriteFile(filepath.Join(m.folder, "memory.swap.max"), []byte("0"), 0)
				return m, nil
			}
		}
		fault = errors.Join(fault, m.Close())
	}
	return nil, fmt.Errorf("%w: %w", ErrNoMemory, fault)
}

// memoryParent returns the nearest group whose children can have a memory limit. In version 2 that is an ancestor,
// because a group with processes cannot enable controllers. Version 1 has neither that rule nor that file.
func memoryParent(own string) string {
	for folder := own; ; folder = filepath.Dir(folder) {
		enabled, err := os.ReadFile(filepath.Join(folder, "cgroup.subtree_control"))
		if err != nil {
			return own
		}
		if slices.Contains(strings.Fields(string(enabled)), "memory") {
			return folder
		}
	}
}

// Command returns a command that enters the control group before it executes the program.
func (m *Memory) Command(path string, args []string) *exec.Cmd {
	const enter = `echo $$ >"$0" && exec "$@"`
	return exec.Command("/bin/sh", append([]string{"-c", enter, filepath.Join(m.folder, "cgroup.procs"), path}, args...)...)
}

// Close removes the control group. All its processes must have exited.
func (m *Memory) Close() error {
	var err error
	for range 100 { // the kernel needs a moment to remove exited processes from the group
		if err = os.Remove(m.folder); err == nil || errors.Is(err, os.ErrNotExist) {
			return nil
		}
		time.Sleep(10 * time.Millisecond)
	}
	return err
}
