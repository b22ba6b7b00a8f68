package server

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"runtime/pprof"
	"sync"
	"time"

	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/server/logqueue"
	"github.com/skerrydb/skerry/internal/retry"
)

// awaitStop returns a channel that is closed once the given context has ended, the shutdown delay has passed, and the node can
// stop safely. The process keeps serving until then. The returned function cancels the wait.
func (s *server) awaitStop(told context.Context) (<-chan struct{}, context.CancelFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	mayStop := make(chan struct{})
	forget := context.AfterFunc(told, func() {
		defer close(mayStop)
		waits := s.node != nil && s.settings.QuorumWait > 0
		if waits {
			defer s.listenForStop(cancel)()
		}
		if !retry.Pause(ctx, s.settings.ShutdownDelay) || !waits {
			return
		}
		limited, cancel := context.WithTimeout(ctx, s.settings.QuorumWait)
		defer cancel()
		err := s.node.AwaitStop(limited)
		if err != nil && ctx.Err() == nil {
			s.log.Error("it is not yet safe to stop this node, but -shutdown.wait-for-quorum has expired, so the node stops anyway", zap.Error(err))
		}
	})
	return mayStop, func() {
		cancel()
		if !forget() {
			<-mayStop
		}
	}
}

// listenForStop calls endWait when skerry kubernetes stop connects, so that the node stops without waiting for a quorum. A pod needs
// that command, because the kubelet sends no second signal and the image has no kill program. The returned function removes the socket.
func (s *server) listenForStop(endWait func()) (remove func()) {
	socket := filepath.Join(s.settings.DataDir, signpost.StopSocket)
	_ = os.Remove(socket) // a killed process leaves its socket behind
	listener, err := net.Listen("unix", socket)
	if err != nil {
		s.log.Warn("skerry kubernetes stop cannot reach this node", zap.Error(err))
		return func() {}
	}
	go func() {
		if conn, err := listener.Accept(); err == nil {
			s.log.Warn("skerry kubernetes stop has ended the wait, so the node stops even if groups lose their quorum")
			conn.Close()
			endWait()
		}
	}()
	return func() { listener.Close() }
}

// stop shuts down whatever has been started: it becomes unready, transfers leaderships, finishes calls, and closes the router, the
// node and the listeners. Each step gets a share of the shutdown timeout, after which the process exits by force.
func (s *server) stop() error {
	s.setPhase("stopping")
	deadline := time.AfterFunc(s.settings.ShutdownTimeout, func() {
		s.log.Error("the shutdown took too long, so the process exits by force; acknowledged writes are safe in the Raft log",
			zap.Duration("timeout", s.settings.ShutdownTimeout))
		s.flushHistory()
		// Dump the goroutines, grouped by stack, to show what blocked the shutdown.
		stacks := &logqueue.Writer{Out: os.Stderr}
		_ = errors.Join(s.log.Sync(), pprof.Lookup("goroutine").WriteTo(stacks, 1), stacks.Sync())
		os.Exit(1)
	})
	defer deadline.Stop()
	s.setHealth(false)
	if s.router != nil {
		s.router.Drain()
	}
	if s.node != nil {
		s.tryBriefly(s.node.Drain, "some leaderships could not be transferred; those groups will hold elections after the shutdown")
	}
	s.endStreams()
	s.health.Shutdown()
	defer time.AfterFunc(s.settings.ShutdownTimeout/4, s.endCalls).Stop()
	s.stopAPIs()
	s.background.Wait()
	if s.router != nil {
		s.router.Close()
	}
	var err error
	if s.node != nil {
		err = s.node.Close()
	}
	if s.pool != nil {
		s.pool.Close()
	}
	if s.stopTracing != nil {
		s.tryBriefly(s.stopTracing, "the remaining trace spans could not be exported")
	}
	if s.http != nil {
		err = errors.Join(err, s.http.Close())
	}
	s.ports.close()
	s.security.close()
	return err
}

// stopAPIs stops the gRPC servers gracefully, and cancels any calls that remain when s.calls ends.
func (s *server) stopAPIs() {
	var stopping sync.WaitGroup
	for _, a := range s.apis {
		stopping.Go(func() { stopGracefully(s.calls, a.server) })
	}
	stopping.Wait()
}

// stopGracefully stops a server, and cancels the calls that remain when the context ends.
func stopGracefully(ctx context.Context, server *grpc.Server) {
	defer context.AfterFunc(ctx, server.Stop)()
	server.GracefulStop()
}

// tryBriefly gives an optional step a quarter of the shutdown's time, and logs the warning if it fails.
func (s *server) tryBriefly(step func(context.Context) error, warning string) {
	ctx, cancel := context.WithTimeout(context.Background(), s.settings.ShutdownTimeout/4)
	defer cancel()
	if err := step(ctx); err != nil {
		s.log.Warn(warning, zap.Error(err))
	}
}
