package clustertest

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestCrashes(t *testing.T) {
	script := `echo 'a panic: in the middle'; echo 'panic: at the begin'; echo; echo 'goroutine 1'; ` +
		`for i in $(seq 100); do echo line $i; done; echo 'WARNING: DATA RACE'; echo x`
	p := &Process{Name: "script", Path: "/bin/sh", Args: []string{"-c", script}, LogPath: filepath.Join(t.TempDir(), "log")}
	if crashes, err := crashesOf(p); crashes != nil || err != nil {
		t.Errorf("before it was started: %q, %v", crashes, err)
	}
	must(t, p.Start())
	<-p.Exited()
	crashes, err := crashesOf(p)
	if err != nil || len(crashes) != 2 || !strings.HasPrefix(crashes[0], "script: panic: at the begin\n\ngoroutine 1\nline 1\n") ||
		strings.Contains(crashes[0], "line 50") || crashes[1] != "script: WARNING: DATA RACE\nx" {
		t.Errorf("crashes are %q, %v", crashes, err)
	}
}
