package server

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/commands/kubernetes"
	"github.com/skerrydb/skerry/cmd/internal/config"
)

// After SIGTERM a process keeps serving for the shutdown delay, and then until the node can stop safely or the wait times out.
func TestStopIsPutOff(t *testing.T) {
	for safeAfter, want := range map[time.Duration]time.Duration{time.Minute: time.Minute, 2 * time.Hour: time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			node := &brokenNode{mayStop: make(chan struct{}), waits: make(chan struct{})}
			s := &server{node: node, log: zap.NewNop(), settings: config.Server{}}
			s.settings.ShutdownDelay, s.settings.QuorumWait = 5*time.Second, time.Hour
			// The socket cannot be opened, which must not shorten the wait. An open socket would also keep simulated time from passing.
			s.settings.DataDir = filepath.Join(t.TempDir(), "missing")
			told, tell := context.WithCancel(t.Context())
			mayStop, cancel := s.awaitStop(told)
			defer cancel()
			tell()
			start := time.Now()
			<-node.waits
			if time.Since(start) != s.settings.ShutdownDelay {
				t.Errorf("the node is asked after %s", time.Since(start))
			}
			start = time.Now()
			defer time.AfterFunc(safeAfter, func() { close(node.mayStop) }).Stop()
			<-mayStop
			if time.Since(start) != want {
				t.Errorf("the process stops after %s, want %s", time.Since(start), want)
			}
		})
	}
}

// skerry kubernetes stop ends the wait for a quorum, and fails on a node that was not told to stop.
func TestCommandEndsTheWait(t *testing.T) {
	node := &brokenNode{mayStop: make(chan struct{}), waits: make(chan struct{})}
	s := &server{node: node, log: zap.NewNop(), settings: config.Server{}}
	t.Chdir(t.TempDir()) // the path of a socket must be short
	s.settings.DataDir, s.settings.QuorumWait = ".", time.Hour
	if err := os.WriteFile(signpost.StopSocket, nil, 0o600); err != nil { // as if a killed process had left it
		t.Fatal(err)
	}
	stop := func() error {
		std := cli.Streams{Out: io.Discard, Err: io.Discard, Env: func(string) (string, bool) { return "", false }}
		return cli.Dispatch(t.Context(), std, kubernetes.Commands(nil), []string{"kubernetes", "stop", "-data-dir", "."})
	}
	told, tell := context.WithCancel(t.Context())
	mayStop, cancel := s.awaitStop(told)
	defer cancel()
	if err := stop(); err == nil || !strings.Contains(err.Error(), "delete the pod first") {
		t.Errorf("before the signal: %v", err)
	}
	tell()
	<-node.waits
	if err := stop(); err != nil {
		t.Fatal(err)
	}
	select {
	case <-mayStop:
	case <-time.After(time.Minute):
		t.Fatal("the node still waits")
	}
	if _, err := os.Stat(signpost.StopSocket); err == nil {
		t.Error("the socket is still there")
	}
}
