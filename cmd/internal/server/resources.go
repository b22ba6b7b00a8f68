package server

import (
	"errors"
	"io/fs"
	"syscall"

	"github.com/skerrydb/skerry/internal/cgroup"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// resources returns what a node can run out of, besides memory and disk space. An unknown limit is 0.
func resources(root fs.FS, dataDir string) []*nodev1.Resource {
	var limit syscall.Rlimit
	var disk syscall.Statfs_t
	_ = errors.Join(syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit), syscall.Statfs(dataDir, &disk))
	open, err := fs.ReadDir(root, "proc/self/fd")
	files := &nodev1.Resource{Name: "open files", Used: uint64(len(open)), Limit: limit.Cur}
	if errors.Is(err, syscall.EMFILE) {
		files.Used = files.Limit
	}
	threads := &nodev1.Resource{Name: "threads of its container"}
	threads.Used, threads.Limit = cgroup.Threads(root)
	return []*nodev1.Resource{files, threads, {Name: "inodes of its disk", Used: disk.Files - disk.Ffree, Limit: disk.Files}}
}
