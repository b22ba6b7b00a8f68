package main

import (
	"os"
	"os/signal"
	"syscall"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/cli"
)

// outliveHangups keeps SIGHUP from stopping a server, because people and tools send that signal to request a reload. The exception
// is a server that runs in a terminal, which still stops on SIGHUP.
func outliveHangups(std cli.Streams, log *zap.Logger) (stop func()) {
	if std.Terminal {
		return func() {}
	}
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	go func() {
		for range hangups {
			log.Info("ignoring SIGHUP: certificates, the access file and overrides are reloaded automatically; other settings need a restart")
		}
	}()
	return func() {
		signal.Stop(hangups)
		close(hangups)
	}
}
