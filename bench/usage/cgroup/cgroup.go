// Package cgroup finds the limits of this process, and puts other processes under CPU quotas.
//
// Only the Skerry benchmark needs this package. Names that a release has exported stay, so that existing programs still compile.
package cgroup

import (
	"io/fs"

	"github.com/skerrydb/skerry/internal/cgroup"
)

// MinCPUs is the smallest quota that the kernel accepts.
const MinCPUs = cgroup.MinCPUs

// Limit is a memory limit, and Quota a limit of CPU time.
type (
	Limit = cgroup.Limit
	Quota = cgroup.Quota
)

// Find returns the lowest memory limit of this process.
func Find(files fs.FS) (Limit, bool) { return cgroup.Find(files) }

// Groups returns the directories of this process's control groups that may limit memory.
func Groups(files fs.FS) []string { return cgroup.Groups(files) }

// CPUs returns the lowest CPU quota of this process, or 0.
func CPUs(files fs.FS) float64 { return cgroup.CPUs(files) }

// NewQuota limits a process to the given number of CPUs.
func NewQuota(root string, pid int, cpus float64) (*Quota, error) {
	return cgroup.NewQuota(root, pid, cpus)
}
