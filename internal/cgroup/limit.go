// Package cgroup finds the memory limit of this process, and puts other processes under CPU quotas. It supports control groups of
// versions 1 and 2.
package cgroup

import (
	"bufio"
	"bytes"
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// Limit is the lowest memory limit that applies to the process.
type Limit struct {
	Bytes int64
	// Group is the directory of the control group that sets the limit.
	Group string

	files fs.FS
	names names
}

// names holds the file names and statistics keys of one cgroup version.
type names struct {
	// limits names the files that may hold a memory limit.
	limits []string
	usage  string
	// idle is the memory.stat key for the inactive page cache of the group and its descendants. The kernel reclaims these pages first.
	idle string
	// above is the memory.stat key for the lowest limit among the group and its ancestors. It is empty if this cgroup version has no
	// such key.
	above string
}

var (
	version1 = names{limits: []string{"memory.limit_in_bytes"}, usage: "memory.usage_in_bytes", idle: "total_inactive_file", above: "hierarchical_memory_limit"}
	// memory.high counts as a limit, because the kernel throttles a process above it until the process barely makes progress.
	version2 = names{limits: []string{"memory.max", "memory.high"}, usage: "memory.current", idle: "inactive_file"}
)

// Find returns the lowest memory limit of this process. The argument must be the root file system. Find reports false if no limit is
// below the machine's memory, or if no limit can be read.
func Find(files fs.FS) (Limit, bool) {
	least := Limit{Bytes: machine(files), files: files}
	for _, g := range groups(files, "self", "memory") {
		// Walk up the hierarchy, because the limits of all ancestors apply too.
		for _, folder := range g.upwards() {
			for _, name := range g.names.limits {
				least.lower(number(files, path.Join(folder, name)), folder, g.names)
			}
		}
		if g.names.above != "" { // needed in a container, where the ancestor groups are not visible
			least.lower(statistic(files, path.Join(g.folder, "memory.stat"), g.names.above), g.folder, g.names)
		}
	}
	return least, least.Group != ""
}

func (l *Limit) lower(bytes int64, folder string, names names) {
	if bytes > 0 && bytes < l.Bytes {
		l.Bytes, l.Group, l.names = bytes, folder, names
	}
}

// Readable reports whether the limit's file can still be read. If not, a failed Find does not mean that the limit is gone.
func (l Limit) Readable() bool {
	if l.Group == "" {
		return false
	}
	content, err := fs.ReadFile(l.files, path.Join(l.Group, l.names.limits[0]))
	return err == nil && len(content) > 0
}

// Used returns the memory that counts towards the limit and cannot be reclaimed immediately. It returns 0 if the usage cannot be read.
func (l Limit) Used() int64 {
	used := number(l.files, path.Join(l.Group, l.names.usage))
	return max(0, used-max(0, statistic(l.files, path.Join(l.Group, "memory.stat"), l.names.idle)))
}

// Groups returns the directories of this process's control groups that may limit memory.
func Groups(files fs.FS) []string {
	var folders []string
	for _, g := range groups(files, "self", "memory") {
		folders = append(folders, g.folder)
	}
	return folders
}

// group is a control group of the process, with the mount point of its hierarchy.
type group struct {
	mount, folder string
	names         names
}

// upwards returns the folders of the group and of its ancestors.
func (g group) upwards() []string {
	if g.folder == g.mount || g.folder == "." {
		return []string{g.folder}
	}
	return append([]string{g.folder}, group{mount: g.mount, folder: path.Dir(g.folder)}.upwards()...)
}

// groups returns the control groups of a process that may have the given controller. They can be of version 1, version 2, or both.
func groups(files fs.FS, process, controller string) []group {
	var found []group
	mounts := lines(files, "proc/self/mountinfo")
	for _, line := range lines(files, "proc/"+process+"/cgroup") {
		// The format is number:controllers:path. In version 2 the list of controllers is empty.
		parts := strings.SplitN(line, ":", 3)
		if len(parts) != 3 {
			continue
		}
		kind, names := "cgroup2", version2
		if parts[1] != "" {
			kind, names = "cgroup", version1
			if !slices.Contains(strings.Split(parts[1], ","), controller) {
				continue
			}
		}
		for _, mount := range mounts {
			if root, at, ok := mounted(mount, kind, controller); ok {
				found = append(found, group{at, path.Join(at, below(parts[2], root)), names})
				break
			}
		}
	}
	return found
}

// mounted parses a line of mountinfo. It returns the mounted directory of the cgroup hierarchy, and the mount point.
func mounted(line, kind, controller string) (root, at string, ok bool) {
	before, after, _ := strings.Cut(line, " - ")
	mount, source := strings.Fields(before), strings.Fields(after)
	if len(mount) < 5 || len(source) < 3 || source[0] != kind || kind == "cgroup" && !slices.Contains(strings.Split(source[2], ","), controller) {
		return "", "", false
	}
	return mount[3], strings.TrimPrefix(path.Clean(mount[4]), "/"), true
}

// below returns a group's path relative to the root of a mount. A group outside that root is treated as the root itself. This happens
// in a container that sees only its own group.
func below(group, root string) string {
	if root == "/" {
		root = ""
	}
	rest, inside := strings.CutPrefix(group, root)
	if !inside || rest != "" && rest[0] != '/' || strings.HasPrefix(group, "/..") {
		return ""
	}
	return rest
}

// machine returns the total memory of the machine in bytes.
func machine(files fs.FS) int64 {
	if total := kilobytes(files, "proc/meminfo", "MemTotal:"); total > 0 {
		return total << 10
	}
	return math.MaxInt64 >> 12 // the total is unknown: return a huge value, but less than what cgroup v1 reports for "no limit"
}

// AnonymousBytes returns the resident memory of this process that is not backed by files, or 0 if it is unknown.
func AnonymousBytes(files fs.FS) int64 { return kilobytes(files, "proc/self/status", "RssAnon:") << 10 }

func kilobytes(files fs.FS, name, key string) int64 {
	for _, line := range lines(files, name) {
		if rest, ok := strings.CutPrefix(line, key); ok {
			if n, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(rest, "kB")), 10, 53); err == nil {
				return n
			}
		}
	}
	return 0
}

// number reads a file that holds an integer. It returns -1 for any other content, such as "max".
func number(files fs.FS, name string) int64 {
	content, err := fs.ReadFile(files, name)
	if err != nil {
		return -1
	}
	return parse(string(bytes.TrimSpace(content)))
}

func parse(text string) int64 {
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return -1
	}
	return n
}

// statistic returns a value from a file such as memory.stat, or -1 if the key is missing.
func statistic(files fs.FS, file, name string) int64 {
	for _, line := range lines(files, file) {
		if rest, ok := strings.CutPrefix(line, name+" "); ok {
			return parse(rest)
		}
	}
	return -1
}

func lines(files fs.FS, name string) []string {
	content, err := fs.ReadFile(files, name)
	if err != nil {
		return nil
	}
	var all []string
	for scanner := bufio.NewScanner(bytes.NewReader(content)); scanner.Scan(); {
		all = append(all, scanner.Text())
	}
	return all
}
