package cgroup

import (
	"testing"
	"testing/fstest"
)

func TestThrottlingOfBothVersions(t *testing.T) {
	for member, mount := range map[string]string{"0::/pod/skerry": "cgroup2 cgroup2 rw", "3:cpu,cpuacct:/pod/skerry": "cgroup cgroup rw,cpu,cpuacct"} {
		periods, throttled := Throttling(fstest.MapFS{
			"proc/self/cgroup":       {Data: []byte(member)},
			"proc/self/mountinfo":    {Data: []byte("30 20 0:26 / /cg rw - " + mount)},
			"cg/pod/skerry/cpu.stat": {Data: []byte("nr_periods 100\nnr_throttled 1\n")},
			"cg/pod/cpu.stat":        {Data: []byte("usage_usec 5\nnr_periods 200\nnr_throttled 190\n")},
		})
		if periods != 200 || throttled != 190 {
			t.Errorf("%s: %d of %d periods", member, throttled, periods)
		}
	}
}
