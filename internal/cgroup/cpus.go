package cgroup

import (
	"io/fs"
	"path"
	"strings"
)

// CPUs returns the lowest CPU quota of this process and the control groups above it, or 0 if there is none. The argument must be
// the root file system.
func CPUs(files fs.FS) (least float64) {
	for _, g := range groups(files, "self", "cpu") {
		for folder := g.folder; ; folder = path.Dir(folder) {
			quota, period := number(files, path.Join(folder, "cpu.cfs_quota_us")), number(files, path.Join(folder, "cpu.cfs_period_us"))
			for _, line := range lines(files, path.Join(folder, "cpu.max")) {
				if before, after, ok := strings.Cut(line, " "); ok {
					quota, period = parse(before), parse(after)
				}
			}
			if cpus := float64(quota) / float64(period); quota > 0 && period > 0 && (least == 0 || cpus < least) {
				least = cpus
			}
			if folder == g.mount || folder == "." {
				break
			}
		}
	}
	return least
}
