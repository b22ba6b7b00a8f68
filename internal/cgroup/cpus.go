package cgroup

import (
	"fmt"
	"io/fs"
	"path"
	"strings"
)

// CPUs returns the lowest CPU quota of this process and the control groups above it, or 0 if there is none. The argument must be
// the root file system.
func CPUs(files fs.FS) (least float64) {
	for _, g := range groups(files, "self", "cpu") {
		for _, folder := range g.upwards() {
			quota, period := number(files, path.Join(folder, "cpu.cfs_quota_us")), number(files, path.Join(folder, "cpu.cfs_period_us"))
			for _, line := range lines(files, path.Join(folder, "cpu.max")) {
				if before, after, ok := strings.Cut(line, " "); ok {
					quota, period = parse(before), parse(after)
				}
			}
			if cpus := float64(quota) / float64(period); quota > 0 && period > 0 && (least == 0 || cpus < least) {
				least = cpus
			}
		}
	}
	return least
}

// CPUPressure returns the percentage of the last 10 s in which threads of this process's control group waited for a
// CPU, or 0 if that is unknown.
func CPUPressure(files fs.FS) (percent float64) {
	for _, g := range groups(files, "self", "cpu") {
		for _, line := range lines(files, path.Join(g.folder, "cpu.pressure")) {
			_, _ = fmt.Sscanf(line, "some avg10=%f", &percent) // The other line does not match.
		}
	}
	return percent
}

// Throttling returns in how many periods this process's control groups have run under a quota, and in how many of those
// they used it up. Both versions of control groups count them alike. Of nested groups, the most throttled one counts.
func Throttling(files fs.FS) (periods, throttled int64) {
	for _, g := range groups(files, "self", "cpu") {
		for _, folder := range g.upwards() {
			if n := statistic(files, path.Join(folder, "cpu.stat"), "nr_throttled"); n > throttled {
				throttled = n
				periods = statistic(files, path.Join(folder, "cpu.stat"), "nr_periods")
			}
		}
	}
	return periods, throttled
}

// Threads returns the threads of this process's control group and their limit, or 0 for both if there is no limit.
func Threads(files fs.FS) (used, limit uint64) {
	for _, g := range groups(files, "self", "pids") {
		if most := number(files, path.Join(g.folder, "pids.max")); most > 0 {
			return uint64(max(number(files, path.Join(g.folder, "pids.current")), 0)), uint64(most)
		}
	}
	return 0, 0
}
