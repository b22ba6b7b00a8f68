package cgroup_test

import (
	"testing"
	"testing/fstest"

	"github.com/skerrydb/skerry/internal/cgroup"
)

const (
	ofVersion1 = "33 24 0:29 / /sys/fs/cgroup/memory rw,relatime shared:15 - cgroup cgroup rw,memory\n"
	ofVersion2 = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate\n"
	unlimited1 = "9223372036854771712\n"
)

func TestFind(t *testing.T) {
	for _, test := range []struct {
		name   string
		files  map[string]string
		want   int64 // 0 for no limit
		group  string
		unused int64 // the reclaimable part of the 300 bytes in use
	}{
		{"nothing to read", nil, 0, "", 0},
		{"version 2, no limit", map[string]string{
			"proc/self/cgroup": "0::/a\n", "proc/self/mountinfo": ofVersion2, "sys/fs/cgroup/a/memory.max": "max\n", "sys/fs/cgroup/a/memory.high": "max\n",
		}, 0, "", 0},
		{"version 2 in a container", map[string]string{
			"proc/self/cgroup": "0::/\n", "proc/self/mountinfo": ofVersion2, "sys/fs/cgroup/memory.max": "1000\n",
			"sys/fs/cgroup/memory.current": "300\n", "sys/fs/cgroup/memory.stat": "anon 5\ninactive_file 200\n",
		}, 1000, "sys/fs/cgroup", 200},
		{"version 2, a limit above", map[string]string{
			"proc/self/cgroup": "0::/pod/one/deep\n", "proc/self/mountinfo": ofVersion2,
			"sys/fs/cgroup/pod/memory.max": "1000\n", "sys/fs/cgroup/pod/one/memory.max": "5000\n", "sys/fs/cgroup/pod/one/deep/memory.max": "max\n",
			"sys/fs/cgroup/pod/memory.current": "300\n",
		}, 1000, "sys/fs/cgroup/pod", 0},
		{"version 2, slowed down earlier", map[string]string{
			"proc/self/cgroup": "0::/a\n", "proc/self/mountinfo": ofVersion2,
			"sys/fs/cgroup/a/memory.max": "1000\n", "sys/fs/cgroup/a/memory.high": "900\n", "sys/fs/cgroup/a/memory.current": "300\n",
		}, 900, "sys/fs/cgroup/a", 0},
		{"more than the machine has", map[string]string{
			"proc/meminfo": "MemFree: 1 kB\nMemTotal:       4 kB\n", "proc/self/cgroup": "0::/\n",
			"proc/self/mountinfo": ofVersion2, "sys/fs/cgroup/memory.max": "4097\n",
		}, 0, "", 0},
		{"version 1, no limit", map[string]string{
			"proc/self/cgroup": "5:cpu,cpuacct:/a\n4:memory:/a\n", "proc/self/mountinfo": ofVersion1, "sys/fs/cgroup/memory/a/memory.limit_in_bytes": unlimited1,
			"sys/fs/cgroup/memory/a/memory.stat": "hierarchical_memory_limit " + unlimited1,
		}, 0, "", 0},
		{"version 1 beside an empty version 2", map[string]string{
			"proc/self/cgroup": "4:memory:/a\n0::/\n", "proc/self/mountinfo": "31 24 0:28 / /sys/fs/cgroup/unified rw - cgroup2 cgroup2 rw\n" + ofVersion1,
			"sys/fs/cgroup/memory/a/memory.limit_in_bytes": "1000\n", "sys/fs/cgroup/memory/a/memory.usage_in_bytes": "300\n",
			"sys/fs/cgroup/memory/a/memory.stat": "inactive_file 1\ntotal_inactive_file 100\n",
		}, 1000, "sys/fs/cgroup/memory/a", 100},
		{"version 1 in a container that sees only its own group", map[string]string{
			"proc/self/cgroup":                               "4:memory:/docker/0123\n",
			"proc/self/mountinfo":                            "33 24 0:29 /docker/0123 /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes":     "1000\n",
			"sys/fs/cgroup/memory/memory.usage_in_bytes":     "300\n",
			"sys/fs/cgroup/memory/docker/0123/memory.ignore": "",
		}, 1000, "sys/fs/cgroup/memory", 0},
		{"version 1, a limit above what the container sees", map[string]string{
			"proc/self/cgroup":                           "4:memory:/pod/0123\n",
			"proc/self/mountinfo":                        "33 24 0:29 /pod/0123 /sys/fs/cgroup/memory ro - cgroup cgroup rw,memory\n",
			"sys/fs/cgroup/memory/memory.limit_in_bytes": unlimited1,
			"sys/fs/cgroup/memory/memory.stat":           "hierarchical_memory_limit 1000\n",
			"sys/fs/cgroup/memory/memory.usage_in_bytes": "300\n",
		}, 1000, "sys/fs/cgroup/memory", 0},
	} {
		t.Run(test.name, func(t *testing.T) {
			files := fstest.MapFS{}
			for name, content := range test.files {
				files[name] = &fstest.MapFile{Data: []byte(content)}
			}
			limit, found := cgroup.Find(files)
			if found != (test.want != 0) || found && (limit.Bytes != test.want || limit.Group != test.group) {
				t.Fatalf("found %t, %d of %q; want %d of %q", found, limit.Bytes, limit.Group, test.want, test.group)
			}
			if found && limit.Used() != 300-test.unused {
				t.Errorf("%d are used, want %d", limit.Used(), 300-test.unused)
			}
		})
	}
}
