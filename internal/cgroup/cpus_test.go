package cgroup_test

import (
	"testing"
	"testing/fstest"

	"github.com/skerrydb/skerry/internal/cgroup"
)

func TestCPUs(t *testing.T) {
	const version1 = "33 24 0:29 / /sys/fs/cgroup/cpu rw - cgroup cgroup rw,cpu,cpuacct\n"
	for want, contents := range map[float64]map[string]string{
		0: {"proc/self/cgroup": "0::/\n", "proc/self/mountinfo": ofVersion2, "sys/fs/cgroup/cpu.max": "max 100000\n"},
		0.5: {
			"proc/self/cgroup": "0::/pod/one\n", "proc/self/mountinfo": ofVersion2,
			"sys/fs/cgroup/pod/cpu.max": "50000 100000\n", "sys/fs/cgroup/pod/one/cpu.max": "200000 100000\n",
		},
		1.5: {
			"proc/self/cgroup": "3:cpu,cpuacct:/a\n", "proc/self/mountinfo": version1,
			"sys/fs/cgroup/cpu/a/cpu.cfs_quota_us": "75000\n", "sys/fs/cgroup/cpu/a/cpu.cfs_period_us": "50000\n",
			"sys/fs/cgroup/cpu/cpu.cfs_quota_us": "-1\n", "sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n",
		},
	} {
		files := fstest.MapFS{}
		for name, content := range contents {
			files[name] = &fstest.MapFile{Data: []byte(content)}
		}
		if got := cgroup.CPUs(files); got != want {
			t.Errorf("got %v CPUs, want %v", got, want)
		}
	}
}
