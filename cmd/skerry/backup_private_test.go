//go:build linux

package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

func TestSignedBackupURLIsRefused(t *testing.T) {
	t.Parallel()
	const secret = "Hush0Hush0"
	const place = "azure://backups/index?spr=https,http&sig=" + secret
	s := startServe(t, t.TempDir())
	address := s.conn.Target()
	for _, args := range [][]string{{"settings", "set", "backup-to=" + place}, {"backup", "-to", place}} {
		code, out := skerry(t, append(args, "-addr", address)...)
		if code == exitOK || !strings.Contains(out, "without ? and a signature") || strings.Contains(out, secret) {
			t.Errorf("%s exits with %d: %s", args[0], code, out)
		}
	}

	// The commands of earlier releases leave the check to the server.
	change := &raftlogv1.ChangeSettings{Settings: &clusterv1.Settings{BackupTo: place}}
	_, err := s.admin.Operate(t.Context(), &adminv1.OperateRequest{
		Operation: &nodev1.OperateRequest{Action: &nodev1.OperateRequest_ChangeSettings{ChangeSettings: change}},
	})
	if err == nil || !strings.Contains(err.Error(), "without ? and a signature") {
		t.Errorf("the server responds with %v", err)
	}
	shown := mustSkerry(t, "settings", "-addr", address) + mustSkerry(t, "events", "-all", "-addr", address)
	if shown += s.stderr.String(); strings.Contains(shown, secret) {
		t.Errorf("the signature is shown:\n%s", shown)
	}
	mustSkerry(t, "backup", "-to", filepath.Join(t.TempDir(), "why?"), "-addr", address) // A directory is no URL.
}

func TestBackupsAndDataAsAnotherUser(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("NOT TESTED: only root can run commands as another user")
	}
	t.Parallel()
	const nobody = 65534
	dir := t.TempDir()
	program := filepath.Join(dir, "skerry")
	mustRun := func(name string, args ...string) {
		t.Helper()
		if out, err := exec.Command(name, args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v: %s", name, err, out)
		}
	}
	mustRun("chmod", "755", dir, filepath.Dir(dir))
	mustRun("install", must(exec.LookPath("skerry")), program)
	asNobody := func(group uint32, name string, args ...string) (string, error) {
		command := exec.CommandContext(t.Context(), name, args...)
		command.Dir = dir
		command.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: nobody, Gid: group}}
		out, err := command.CombinedOutput()
		return string(out), err
	}

	backups, data := filepath.Join(dir, "backups"), filepath.Join(dir, "data")
	s := startServe(t, t.TempDir())
	mustSkerry(t, "backup", "-to", backups, "-addr", s.conn.Target())
	mustSkerry(t, "restore", "-from", backups, "-data-dir", data)
	readable, _ := asNobody(nobody, "find", backups, data, "-type", "f", "-readable", "-printf", "READS %p\n")
	if strings.Contains(readable, "READS") || !strings.Contains(readable, "denied") {
		t.Errorf("any user finds:\n%s", readable)
	}
	if out, err := asNobody(uint32(os.Getgid()), program, "backup", "verify", backups); err != nil {
		t.Errorf("the owner's group cannot read the backup: %v: %s", err, out)
	}

	// Another user's cluster shares the folder. Only a backup that is named can then be the right one.
	mustRun("mkdir", "-m", "700", filepath.Join(backups, "00000000-0000-4000-8000-000000000000"))
	listed, err := asNobody(uint32(os.Getgid()), program, "backup", "list", backups)
	id := regexp.MustCompile(`(?m)^20\S+`).FindString(listed)
	if err == nil || id == "" || !strings.Contains(listed, "permission denied") {
		t.Fatalf("beside a closed folder the list ends with %v: %s", err, listed)
	}
	for name, found := range map[string]bool{backups: false, backups + "/" + id: true} {
		if out, err := asNobody(uint32(os.Getgid()), program, "backup", "verify", name); (err == nil) != found {
			t.Errorf("beside a closed folder, verifying %s ends with %v: %s", name, err, out)
		}
	}

	out, err := asNobody(nobody, program, append(serveArgs(t, data), "-storage.backend=none")...)
	if err == nil || !strings.Contains(out, "run as root: chown -R 65534:65534 "+data) {
		t.Errorf("a server on root's restore ends with %v: %s", err, out)
	}
}
