package cgroup_test

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/skerrydb/skerry/internal/cgroup"
)

const cpuOfVersion1 = "34 24 0:30 / /sys/fs/cgroup/cpu,cpuacct rw shared:16 - cgroup cgroup rw,cpu,cpuacct\n"

func tree(t *testing.T, files map[string]string) string {
	t.Helper()
	root := t.TempDir()
	for name, content := range files {
		path := filepath.Join(root, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, []byte(content), 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestQuotaFiles(t *testing.T) {
	for _, test := range []struct {
		name        string
		files       map[string]string
		limit, want string
	}{
		{"version 1 beside an empty version 2", map[string]string{
			"proc/7/cgroup": "0::/\n3:cpuset:/other\n2:cpu,cpuacct:/a\n", "proc/self/mountinfo": ofVersion2 + cpuOfVersion1, "sys/fs/cgroup/cpu,cpuacct/a/tasks": "",
		}, "sys/fs/cgroup/cpu,cpuacct/a/skerry-bench-7/cpu.cfs_quota_us", "15000"},
		{"version 2, beside the group that has the process", map[string]string{
			"proc/7/cgroup": "0::/a/b\n", "proc/self/mountinfo": ofVersion2, "sys/fs/cgroup/cgroup.subtree_control": "cpu memory\n",
			"sys/fs/cgroup/a/cgroup.subtree_control": "cpuset cpu\n", "sys/fs/cgroup/a/b/cgroup.subtree_control": "\n",
		}, "sys/fs/cgroup/a/skerry-bench-7/cpu.max", "15000 100000"},
	} {
		t.Run(test.name, func(t *testing.T) {
			root := tree(t, test.files)
			if _, err := cgroup.NewQuota(root, 7, 0.15); err != nil {
				t.Fatal(err)
			}
			for name, want := range map[string]string{test.limit: test.want, filepath.Join(filepath.Dir(test.limit), "cgroup.procs"): "7"} {
				if got, err := os.ReadFile(filepath.Join(root, name)); err != nil || string(got) != want {
					t.Errorf("%s holds %q, want %q: %v", name, got, want, err)
				}
			}
		})
	}
}

func TestQuotaErrorsSayWhatToDo(t *testing.T) {
	for want, files := range map[string]map[string]string{
		"not in a control group": nil,
		"has the cpu controller in its": {
			"proc/7/cgroup": "0::/\n", "proc/self/mountinfo": ofVersion2, "sys/fs/cgroup/cgroup.subtree_control": "cpuset memory\n",
		},
		"mkdir": {"proc/7/cgroup": "2:cpu,cpuacct:/a\n", "proc/self/mountinfo": cpuOfVersion1},
	} {
		_, err := cgroup.NewQuota(tree(t, files), 7, 0.15)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "run as root") {
			t.Errorf("got %v, want an error with %q and advice", err, want)
		}
	}
}

// The kernel accepts the quota, and Close moves the process back to its original group.
func TestQuotaOfARealProcess(t *testing.T) {
	child := exec.Command("cat")
	stdin, err := child.StdinPipe()
	if err = errors.Join(err, child.Start()); err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := errors.Join(stdin.Close(), child.Wait()); err != nil {
			t.Error(err)
		}
	}()
	groups := func() string {
		content, _ := os.ReadFile("/proc/" + strconv.Itoa(child.Process.Pid) + "/cgroup")
		return string(content)
	}
	before := groups()
	quota, err := cgroup.NewQuota("/", child.Process.Pid, 0.15)
	if err != nil && (os.Geteuid() != 0 || errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission) || !errors.As(err, new(*fs.PathError))) {
		t.Skipf("this machine gives no control groups to the test: %v", err)
	}
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(groups(), "/skerry-bench-") {
		t.Errorf("the process has not moved: %s", groups())
	}
	if err := quota.Close(); err != nil || groups() != before {
		t.Errorf("the process is in %q, was in %q: %v", groups(), before, err)
	}
}
