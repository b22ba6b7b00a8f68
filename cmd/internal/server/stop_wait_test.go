package server

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/config"
)

// After SIGTERM a process keeps serving for the shutdown delay, and then until the node can stop safely or the wait times out.
func TestStopIsPutOff(t *testing.T) {
	for safeAfter, want := range map[time.Duration]time.Duration{time.Minute: time.Minute, 2 * time.Hour: time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			node := &brokenNode{mayStop: make(chan struct{}), waits: make(chan struct{})}
			s := &server{node: node, log: zap.NewNop(), settings: config.Server{}}
			s.settings.ShutdownDelay, s.settings.QuorumWait = 5*time.Second, time.Hour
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
