package clustertest

import (
	"context"
	"os"
	"sync"
	"testing"
	"time"
)

// built builds the skerry binary once, into a directory that is removed after the test run.
var built func() (string, error)

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "skerry-clustertest-")
	if err != nil {
		panic(err)
	}
	built = sync.OnceValues(func() (string, error) { return Build(context.Background(), dir) })
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

// soon waits for a condition, with a timeout that is long enough for a busy machine.
func soon(t *testing.T, what string, is func() bool) {
	t.Helper()
	for start := time.Now(); !is(); {
		waited := time.Since(start)
		if waited > time.Minute {
			t.Fatalf("not within a minute: %s", what)
		}
		// The pauses grow, because many conditions call the cluster, or start a command.
		time.Sleep(min(5*time.Millisecond+waited/4, 200*time.Millisecond))
	}
}
