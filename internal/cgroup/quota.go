package cgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

const (
	// periodMicros is the period of a quota. It is the kernel's default, which Kubernetes uses too.
	periodMicros = 100_000
	// MinCPUs is the smallest quota that the kernel accepts: one millisecond in each period.
	MinCPUs = 0.01
)

// Quota limits the CPU usage of one process, in a control group of its own.
type Quota struct {
	pid int
	// These are the directories of two control groups: the one that was created for the process, and the one that it was in before.
	folder, origin string
}

// NewQuota moves a process into a new control group that limits it to the given number of CPUs. The first argument is the root of the
// file system, which is "/" except in tests. The caller must call Close.
func NewQuota(root string, pid int, cpus float64) (*Quota, error) {
	q, err := newQuota(root, pid, cpus)
	if err != nil {
		return nil, fmt.Errorf("cannot give process %d a CPU quota: %w; run as root, or in a control group that you may write to "+
			"and that has the cpu controller (systemd-run --user --scope -p Delegate=cpu)", pid, err)
	}
	return q, nil
}

func newQuota(root string, pid int, cpus float64) (*Quota, error) {
	files := os.DirFS(root)
	found := groups(files, strconv.Itoa(pid), "cpu")
	if len(found) == 0 {
		return nil, errors.New("the process is not in a control group")
	}
	// Prefer version 1, because a controller that is mounted as version 1 is not available in version 2.
	g := found[max(0, slices.IndexFunc(found, group.isVersion1))]
	parent, name, limit := g.folder, "cpu.cfs_quota_us", strconv.Itoa(int(cpus*periodMicros))
	if !g.isVersion1() {
		name, limit = "cpu.max", limit+" "+strconv.Itoa(periodMicros)
		parent = cpuParent(files, g)
		if parent == "" {
			return nil, fmt.Errorf("no control group above /%s has the cpu controller in its cgroup.subtree_control", g.folder)
		}
	}
	q := &Quota{pid: pid, origin: filepath.Join(root, g.folder), folder: filepath.Join(root, parent, fmt.Sprintf("skerry-bench-%d", pid))}
	if err := os.Mkdir(q.folder, 0o755); err != nil {
		return nil, err
	}
	err := write(q.folder, name, limit)
	if err == nil {
		err = write(q.folder, "cgroup.procs", strconv.Itoa(pid))
	}
	if err != nil {
		return nil, errors.Join(err, os.Remove(q.folder))
	}
	return q, nil
}

func (g group) isVersion1() bool { return g.names.usage == version1.usage }

// cpuParent returns the nearest cgroup v2 group that enables the cpu controller for its children, or "" if there is none. The result
// is rarely the process's own group, because a group that contains processes cannot enable controllers, unless it is the root group.
func cpuParent(files fs.FS, g group) string {
	for _, folder := range g.upwards() {
		enabled := strings.Join(lines(files, path.Join(folder, "cgroup.subtree_control")), " ")
		if slices.Contains(strings.Fields(enabled), "cpu") {
			return folder
		}
	}
	return ""
}

// Close moves the process back, if it still runs, and removes the control group.
func (q *Quota) Close() error {
	err := write(q.origin, "cgroup.procs", strconv.Itoa(q.pid))
	if errors.Is(err, syscall.ESRCH) {
		err = nil
	}
	return errors.Join(err, os.Remove(q.folder))
}

// Quotas is a set of quotas that are lifted together.
type Quotas []*Quota

// Limit gives each process a quota, unless cpus is 0. The caller must call Lift, even after an error.
func (q *Quotas) Limit(pids []int, cpus float64) error {
	if cpus == 0 {
		return nil
	}
	for _, pid := range pids {
		quota, err := NewQuota("/", pid, cpus)
		if err != nil {
			return err
		}
		*q = append(*q, quota)
	}
	return nil
}

// Lift closes all quotas, and empties the set.
func (q *Quotas) Lift() (err error) {
	for _, quota := range *q {
		err = errors.Join(err, quota.Close())
	}
	*q = nil
	return err
}

func write(folder, name, content string) error {
	return os.WriteFile(filepath.Join(folder, name), []byte(content), 0o644)
}
