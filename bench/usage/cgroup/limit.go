// Package cgroup works with control groups of either version: it finds the memory limit of this process, and puts
// other processes under CPU quotas.
package cgroup

import (
	"bufio"
	"bytes"
	"io/fs"
	"math"
	"path"
	"strconv"
	"strings"
)

// Limit is the least limit of memory that the process is under.
type Limit struct {
	Bytes int64
	// The folder of the control group that has it.
	Group string

	files fs.FS
	names names
}

// names are the files of a version of control groups.
type names struct {
	// Each may hold a limit.
	limits []string
	usage  string
	// Of the statistics: pages of files that are given up first, with all below the group.
	idle string
	// Of the statistics: the least limit of the group and all above it; empty if there is none.
	above string
}

var (
	version1 = names{limits: []string{"memory.limit_in_bytes"}, usage: "memory.usage_in_bytes", idle: "total_inactive_file", above: "hierarchical_memory_limit"}
	// What goes beyond memory.high is held up until it does not get on any more.
	version2 = names{limits: []string{"memory.max", "memory.high"}, usage: "memory.current", idle: "inactive_file"}
)

// Find returns the least limit in a file system whose root is the machine's. It reports false if
// there is none below the machine's own memory, or none can be read.
func Find(files fs.FS) (Limit, bool) {
	least := Limit{Bytes: machine(files), files: files}
	for _, g := range groups(files, "self", "memory") {
		// Upwards: a group gets no more than those above it.
		for folder := g.folder; ; folder = path.Dir(folder) {
			for _, name := range g.names.limits {
				least.lower(number(files, path.Join(folder, name)), folder, g.names)
			}
			if folder == g.mount || folder == "." {
				break
			}
		}
		if g.names.above != "" { // in a container those above are not to be seen
			least.lower(statistic(files, g.folder, g.names.above), g.folder, g.names)
		}
	}
	return least, least.Group != ""
}

func (l *Limit) lower(bytes int64, folder string, names names) {
	if bytes > 0 && bytes < l.Bytes {
		l.Bytes, l.Group, l.names = bytes, folder, names
	}
}

// Used returns what counts towards the limit and cannot be given up at once; 0 if it cannot be read.
func (l Limit) Used() int64 {
	used := number(l.files, path.Join(l.Group, l.names.usage))
	return max(0, used-max(0, statistic(l.files, l.Group, l.names.idle)))
}

// Groups are the folders of the process's own control groups that may limit memory.
func Groups(files fs.FS) []string {
	var folders []string
	for _, g := range groups(files, "self", "memory") {
		folders = append(folders, g.folder)
	}
	return folders
}

// group is a control group of the process, with the folder at which its hierarchy is mounted.
type group struct {
	mount, folder string
	names         names
}

// groups finds the control groups of a process that may have a controller: of either version, or of both.
func groups(files fs.FS, process, controller string) []group {
	var found []group
	mounts := lines(files, "proc/self/mountinfo")
	for _, line := range lines(files, "proc/"+process+"/cgroup") {
		// number:controllers:path; version 2 has no controllers.
		parts := strings.SplitN(line, ":", 3)
		if len(parts) != 3 {
			continue
		}
		kind, names := "cgroup2", version2
		if parts[1] != "" {
			kind, names = "cgroup", version1
			if !contains(parts[1], controller) {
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

// mounted reads a line of mountinfo: which folder of the hierarchy is mounted, and where.
func mounted(line, kind, controller string) (root, at string, ok bool) {
	before, after, _ := strings.Cut(line, " - ")
	mount, source := strings.Fields(before), strings.Fields(after)
	if len(mount) < 5 || len(source) < 3 || source[0] != kind || kind == "cgroup" && !contains(source[2], controller) {
		return "", "", false
	}
	return mount[3], strings.TrimPrefix(path.Clean(mount[4]), "/"), true
}

// below is where a group lies below the root of a mount. One outside of it, as in a container that
// sees its own group only, counts as the root.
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

func contains(list, word string) bool {
	for one := range strings.SplitSeq(list, ",") {
		if one == word {
			return true
		}
	}
	return false
}

// machine is the memory of the machine.
func machine(files fs.FS) int64 {
	for _, line := range lines(files, "proc/meminfo") {
		if rest, ok := strings.CutPrefix(line, "MemTotal:"); ok {
			if kilobytes, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(rest, "kB")), 10, 53); err == nil {
				return kilobytes << 10
			}
		}
	}
	return math.MaxInt64 >> 12 // version 1 says so if there is no limit, less a page
}

// number reads a file that holds one; -1 for any other, such as "max".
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

// statistic reads a line of a group's memory.stat; -1 if there is none.
func statistic(files fs.FS, folder, name string) int64 {
	for _, line := range lines(files, path.Join(folder, "memory.stat")) {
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
