package main

import (
	"syscall"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/skerrydb/skerry/cmd/internal/cli"
)

// Without outliveHangups, the signal would kill the test process.
func TestServersOutliveHangups(t *testing.T) {
	said := make(chan string, 1)
	log := zap.NewExample(zap.Hooks(func(e zapcore.Entry) error { said <- e.Message; return nil }))
	defer outliveHangups(cli.Streams{}, log)()
	for range 2 {
		if err := syscall.Kill(syscall.Getpid(), syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
		if line := <-said; line == "" {
			t.Error("nothing was logged")
		}
	}
}
