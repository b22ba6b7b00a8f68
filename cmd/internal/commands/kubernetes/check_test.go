package kubernetes

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/routertest"
	"github.com/skerrydb/skerry/cmd/internal/config"
)

// This test covers the invariant "Storage is chosen" in deploy/helm/DESIGN.md, for values that the chart cannot judge.
func TestUpgradeWithoutStorageFails(t *testing.T) {
	addresses := map[string]string{"install": "no:such:address"}
	for _, running := range []string{"bucket", "nothing"} {
		cluster := routertest.NewCluster()
		cluster.ObjectsUnset = running == "nothing"
		address, stop, err := routertest.StartOf(cluster)
		if err != nil {
			t.Fatal(err)
		}
		defer stop()
		addresses[running] = address
	}
	// fails lists the states in which the check must fail: a first install, or nodes that run with a bucket or with nothing.
	for _, c := range []struct{ config, other, args, fails string }{
		{config: `storage.backend: "${UNSET:-filesystem}"`, fails: "install bucket nothing"},
		{config: `storage.backend: "${UNSET}"`, fails: "bucket nothing"},
		{args: "-storage.backend $(UNSET)", fails: "bucket nothing"},
		{config: `{storage.backend: gcs, storage.gcs.bucket-name: "${UNSET}"}`},
		// The job reads the user's own file as it was before the upgrade, which may repair it.
		{other: "log.level: warn", args: "-config.file=DIR/other.yaml", fails: "nothing"},
		{other: "{storage.backend: none, log.levle: warn}", args: "-config.file=DIR/other.yaml", fails: "nothing"},
		{other: `{storage.backend: none, log.level: "${UNSET}"}`, args: "-config.file=DIR/other.yaml"},
		{other: "storage.backend: none", args: "--config.file DIR/other.yaml"},
		{args: "-config.file=DIR/unmounted.yaml", fails: "nothing"},
		{args: "-config.file=DIR/unmounted.yaml -storage.backend=none"},
	} {
		dir := t.TempDir()
		for name, content := range map[string]string{"node.yaml": c.config, "other.yaml": c.other} {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		args := strings.Fields("node -config.file=/etc/skerry/config/skerry.yaml " + strings.ReplaceAll(c.args, "DIR", dir))
		for state, address := range addresses {
			env := func(name string) (string, bool) { return address, name == "SKERRY_ADDR" }
			r := &release{std: cli.Streams{Out: io.Discard, Env: env}}
			var want error
			if strings.Contains(c.fails, state) {
				want = config.ErrNoStorage
			}
			err := r.checkServer(t.Context(), dir, args)
			if !errors.Is(err, want) {
				t.Errorf("%+v, %s: got %v, want %v", c, state, err, want)
			}
			if err != nil && strings.Contains(c.args, "config.file") && !strings.Contains(err.Error(), "restart the nodes before") {
				t.Errorf("%+v, %s: %q names no way out", c, state, err)
			}
		}
	}
}

func TestFlagsAreCheckedBesideAnUncheckedFile(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{"node.yaml": "", "other.yaml": `{storage.backend: none, log.level: "${UNSET}"}`} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	r := &release{std: cli.Streams{Out: io.Discard, Env: func(string) (string, bool) { return "", false }}}
	own := "-config.file=" + filepath.Join(dir, "other.yaml")
	args := []string{"node", "-config.file=/etc/skerry/config/skerry.yaml", own, "-log.format=xml"}
	if err := r.checkServer(t.Context(), dir, args); err == nil || !strings.Contains(err.Error(), "log.format") {
		t.Errorf("got %v, want an error about log.format", err)
	}
}

func TestVariablesOfAnUncheckedFileAreNotRefused(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "node.yaml"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SKERRY_LOG_LEVEL", "debug")
	r := &release{std: cli.Streams{Out: io.Discard, Env: os.LookupEnv}}
	args := []string{"node", "-config.file=/etc/skerry/config/skerry.yaml", "-storage.backend=none"}
	if err := r.checkServer(t.Context(), dir, args); err == nil || !strings.Contains(err.Error(), "is not read") {
		t.Errorf("with the chart's file: %v", err)
	}
	args = append(args, "-config.file="+filepath.Join(dir, "unmounted"))
	if err := r.checkServer(t.Context(), dir, args); err != nil {
		t.Errorf("with a file that only the nodes can read: %v", err)
	}
}

func TestAdminPortIsNotDroppedSilently(t *testing.T) {
	const port = "{storage.backend: none, admin.address: ':9098'}"
	env := func(name string) (string, bool) { return "10.1.2.3", name == "POD_IP" }
	for _, c := range []struct{ content, flag, advice string }{
		{port, noHiddenPort, "add -admin.address=:9098 "},
		{`{storage.backend: none, admin.address: "${POD_IP}:9098"}`, noHiddenPort, "add -admin.address=$(POD_IP):9098 "},
		{`{log.level: "${UNSET}", admin.address: "[::1]:9098"}`, noHiddenPort, "add -admin.address=[::1]:9098 "},
		{port, "-admin.address=:9098", ""},
		{port, "", ""}, // The release has no network policy.
		{"storage.backend: none", noHiddenPort, ""},
	} {
		file := filepath.Join(t.TempDir(), "own.yaml")
		if err := os.WriteFile(file, []byte(c.content), 0o600); err != nil {
			t.Fatal(err)
		}
		r := &release{std: cli.Streams{Out: io.Discard, Env: env}}
		args := append(strings.Fields("node -config.file=/etc/skerry/config/skerry.yaml "+c.flag), "-config.file="+file)
		err := r.checkServer(t.Context(), t.TempDir(), args)
		if (err != nil) != (c.advice != "") || err != nil && !strings.Contains(err.Error(), c.advice) {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}
