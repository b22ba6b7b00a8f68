//go:build linux

package main

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	"github.com/skerrydb/skerry/internal/harness/subprocess"
)

// demoProcess is a skerry demo with a TMPDIR of its own.
type demoProcess struct {
	*subprocess.Process
	t      *testing.T
	tmp    string
	output lockedBuffer
}

func startDemo(t *testing.T) *demoProcess {
	slowtest.Skip(t)
	// The odd name tests the quoting of the printed commands. t.TempDir is not used, because its paths are too long for a socket.
	tmp, err := os.MkdirTemp("", "it's a ")
	if err != nil {
		t.Fatal(err)
	}
	d := &demoProcess{t: t, tmp: tmp}
	d.Process = &subprocess.Process{Name: "demo", Path: "skerry", Args: []string{"demo"}, Env: []string{"TMPDIR=" + tmp}, Stdout: &d.output, Stderr: &d.output}
	t.Cleanup(func() {
		err := d.Kill()
		d.await("the nodes have ended", func() bool { return d.nodes() == 0 })
		if err := errors.Join(err, os.RemoveAll(tmp)); err != nil || t.Failed() {
			t.Errorf("cleanup: %v; the demo printed:\n%s", err, d.output.String())
		}
	})
	if err := d.Start(); err != nil {
		t.Fatal(err)
	}
	return d
}

func (d *demoProcess) await(what string, is func() bool) {
	d.t.Helper()
	for deadline := time.Now().Add(90 * time.Second); !is(); time.Sleep(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			d.t.Fatalf("timed out waiting until %s", what)
		}
	}
}

func (d *demoProcess) started() bool {
	return strings.Contains(d.output.String(), "Press Ctrl-C") || !d.Running()
}

// nodes counts the processes whose arguments name the demo's folder.
func (d *demoProcess) nodes() int {
	count := 0
	files, _ := filepath.Glob("/proc/[0-9]*/cmdline")
	for _, file := range files {
		if args, _ := os.ReadFile(file); strings.Contains(string(args), d.tmp) {
			count++
		}
	}
	return count
}

// printed returns the first group of a pattern in the demo's output.
func (d *demoProcess) printed(pattern string) string {
	d.t.Helper()
	match := regexp.MustCompile("(?m)" + pattern).FindStringSubmatch(d.output.String())
	if match == nil {
		d.t.Fatalf("the demo has not printed %s", pattern)
	}
	return match[1]
}

// paste runs a line in a shell that has no skerry on its PATH, checks the exit code and the output, and returns the output.
func (d *demoProcess) paste(line string, code int, want string) string {
	d.t.Helper()
	shell := exec.CommandContext(d.t.Context(), "/bin/sh", "-c", line)
	shell.Dir, shell.Env = "/", []string{"PATH=/nonexistent"}
	out, err := shell.CombinedOutput()
	if shell.ProcessState.ExitCode() != code || !strings.Contains(string(out), want) {
		d.t.Fatalf("%s: %v, want exit code %d and %q:\n%s", line, err, code, want, out)
	}
	return string(out)
}

// end sends a signal, and checks the exit code and that no node and no file is left.
func (d *demoProcess) end(signal syscall.Signal, code int) {
	d.t.Helper()
	if err := syscall.Kill(d.PID(), signal); err != nil {
		d.t.Fatal(err)
	}
	d.await("the demo has ended", func() bool { return !d.Running() })
	if got := fmt.Sprint(d.End()); (code == 0 && d.End() != nil) || (code != 0 && got != fmt.Sprint("exit status ", code)) {
		d.t.Errorf("the demo ended with %s, want exit code %d", got, code)
	}
	if left, err := os.ReadDir(d.tmp); err != nil || len(left) > 0 || d.nodes() > 0 {
		d.t.Errorf("%d nodes and the files %v are left (%v)", d.nodes(), left, err)
	}
}

var blockID = regexp.MustCompile(`\b[0-9A-Z]{26}\b`)

func TestDemo(t *testing.T) {
	d := startDemo(t)
	d.await("the demo is ready", d.started)
	page, address := d.printed(`^  (http://\S+)$`), d.printed(`-addr (\S+)$`)
	query, grow, kill := d.printed(`^  ([^#].* query .*)$`), d.printed(`^  (.* demo add-nodes .*)$`), d.printed(`^  (.* demo kill .*)$`)

	d.paste(query, exitOK, "storefront")
	d.await("the doctor has no warning", func() bool {
		code, out := skerry(t, "doctor", "-addr", address)
		return code == exitOK && (strings.Contains(out, "nothing found") || strings.Contains(out, " 0 warnings"))
	})

	groups := strings.Count(mustSkerry(t, "groups", "-addr", address), " active ")
	d.paste(grow, exitOK, "6 nodes")
	if after := strings.Count(mustSkerry(t, "groups", "-addr", address), " active "); d.nodes() != 6 || after != groups+4 {
		t.Errorf("after add-nodes: %d nodes and %d new groups, want 6 and 4", d.nodes(), after-groups)
	}
	d.paste(grow, exitFailure, "has 6 nodes already")

	events := func(args ...string) string {
		return mustSkerry(t, append([]string{"events", "-addr", address}, args...)...)
	}
	d.await("the history has the end of the rebalance", func() bool { return strings.Contains(events(), "Rebalance 1 has finished") })
	story, all := events(), events("-all")
	if strings.Count(story, "\n") > 20 || strings.Count(all, "\n") < 40 || strings.Contains(story, `{"`) ||
		!regexp.MustCompile(`UTC +Nodes? 127\.\S+.* joined the cluster`).MatchString(story) {
		t.Errorf("the history is:\n%s", story)
	}
	if objects := events("-o", "json"); strings.Count(objects, "\n") < strings.Count(all, "\n") {
		t.Errorf("JSON lacks events:\n%s", objects)
	}
	if got := events("-kind", "operator", "-limit", "1"); !strings.Contains(got, "Rebalance 1 was started by") {
		t.Errorf("the last change is %q", got)
	}
	if got := events("-until", "1h", "-o", "json") + events("-node", "127.0.0.99"); got != "" {
		t.Errorf("filters let through %q", got)
	}
	if got := events("-node", strings.Split(address, ":")[0], "-kind", "process", "-all"); !strings.Contains(got, "starting") {
		t.Errorf("the first node, by its name, has the events %q", got)
	}
	for _, wrong := range [][]string{{"-kind", "crash"}, {"-until", "soon"}, {"-until", "2d"}, {"-until", "1h", "-follow"}} {
		if code, out := skerry(t, append([]string{"events", "-addr", address}, wrong...)...); code != exitUsage {
			t.Errorf("events %v: exit code %d, %s", wrong, code, out)
		}
	}

	d.paste(kill, exitOK, " in zone-3 with SIGKILL")
	killed := time.Now().UTC().Format(time.RFC3339Nano)
	if d.nodes() != 5 {
		t.Errorf("after kill: %d nodes, want 5", d.nodes())
	}
	d.await("a block is added after the kill", func() bool {
		code, out := skerry(t, "query", "{}", "-tenant", "storefront", "-from", killed, "-addr", address)
		return code == exitOK && blockID.MatchString(out)
	})
	response, err := http.Get(page + "readyz")
	if err != nil {
		t.Fatal(err)
	}
	response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Errorf("the node of the page responds with %s", response.Status)
	}

	stopped := func() bool { return strings.Contains(d.output.String(), "The generated load has stopped") }
	if stopped() {
		t.Fatal("the demo takes its own data for real")
	}
	mustSkerry(t, "block", "add", realSegments, "-end", "now", "-addr", address)
	segments := mustSkerry(t, "query", "{}", "-tenant", "tenant-0", "-addr", address)
	d.await("the workers have met the real segments", stopped)
	if after := mustSkerry(t, "query", "{}", "-tenant", "tenant-0", "-addr", address); after != segments {
		t.Errorf("the real segments were:\n%s\nand are now:\n%s", segments, after)
	}
	d.end(syscall.SIGINT, exitOK)
}

func TestDemoOutage(t *testing.T) {
	d := startDemo(t)
	d.await("the demo is ready", d.started)
	address, kill := d.printed(`-addr (\S+)$`), d.printed(`^  (.* demo kill .*)$`)
	query := func(from string) (int, string) {
		return skerry(t, "query", "{}", "-tenant", "storefront", "-from", from, "-addr", address)
	}

	d.paste(kill, exitOK, " in zone-3 with SIGKILL")
	d.paste(kill, exitOK, "no quorum")
	d.paste(kill, exitFailure, "down already")
	if code, out := query("-1h"); code == exitOK || d.nodes() != 1 {
		t.Errorf("with %d nodes, a query exits with %d: %s", d.nodes(), code, out)
	}

	d.await("both nodes are back", func() bool { return strings.Count(d.output.String(), "is running again") == 2 })
	back := time.Now().UTC().Format(time.RFC3339Nano)
	d.await("the load adds blocks again", func() bool {
		code, out := query(back)
		return code == exitOK && blockID.MatchString(out)
	})
	d.paste(kill, exitOK, " in zone-3 with SIGKILL")
	d.end(syscall.SIGINT, exitOK)
}

func TestDemoEndsDuringStart(t *testing.T) {
	for _, signal := range []syscall.Signal{syscall.SIGTERM, syscall.SIGHUP, syscall.SIGKILL} {
		t.Run(signal.String(), func(t *testing.T) {
			d := startDemo(t)
			d.await("the nodes run", func() bool { return d.nodes() == 3 })
			if signal != syscall.SIGKILL {
				d.end(signal, exitFailure)
				return
			}
			if err := d.Kill(); err != nil {
				t.Fatal(err)
			}
			d.await("the nodes have ended", func() bool { return d.nodes() == 0 })
		})
	}
}

func TestDemoBadInput(t *testing.T) {
	for _, c := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"demo", "everything"}, exitUsage, `unexpected argument "everything"`},
		{[]string{"demo", "kill"}, exitUsage, "want one argument"},
		{[]string{"demo", "add-nodes", t.TempDir()}, exitFailure, "no demo is running in"},
	} {
		var out strings.Builder
		if code := run(t.Context(), cli.Streams{Out: &out, Err: &out, Env: noEnv}, c.args); code != c.code || !strings.Contains(out.String(), c.want) {
			t.Errorf("%v: exit code %d, %q; want %d and %q", c.args, code, out.String(), c.code, c.want)
		}
	}
}
