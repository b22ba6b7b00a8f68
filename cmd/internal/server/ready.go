package server

import (
	"errors"
	"io"
	"strings"
	"time"

	"go.uber.org/zap"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/skerrydb/skerry/cmd/internal/server/logqueue"
	"github.com/skerrydb/skerry/router"
)

// notReadyLogInterval is the interval between log lines about why a starting process is not ready yet.
const notReadyLogInterval = 15 * time.Second

// readyWatch tracks the process's readiness, and updates the health service, the log and standard output.
type readyWatch struct {
	server  *server
	greeted bool
	ready   bool
	said    time.Time
	// failed receives the errors of the public port's servers.
	failed     chan<- error
	reconnects reconnects
	// dropped is the number of dropped log lines at the time of the last warning about them.
	dropped uint64
	warned  time.Time
}

// look checks readiness once. It must always be called from the same goroutine.
func (w *readyWatch) look(now time.Time, stdout io.Writer) error {
	s := w.server
	w.warnOfDroppedLines(now)
	// A router exits here only if the process has no node. If it has one, the node triggers the exit, after recording in its data
	// directory that its cluster was superseded.
	if err := s.router.Fault(); errors.Is(err, router.ErrSuperseded) && s.node == nil {
		return err
	}
	fault := s.probe()
	// During the start, the router can serve before the node has caught up.
	serving := fault == nil || !w.greeted && s.router.Ready() && !s.leaving.Load()
	s.router.SetServing(serving)
	if fault != nil && w.ready {
		w.reconnects = reconnects{} // Only now can a balancer notice, however long calls have been failing.
	}
	slow := s.node != nil && (s.node.Starved() || s.node.Sick())
	troubled := (fault != nil && w.greeted) || s.router.Failing() || slow
	if troubled && !s.leaving.Load() && s.public != nil && !s.clients.Empty() && w.reconnects.due(now) && s.clientsCanReturn() {
		if err := s.askToReconnect(w.failed); err != nil {
			return err
		}
	}
	if ready := fault == nil; ready != w.ready {
		w.ready = ready
		s.setHealth(ready)
		if ready {
			s.log.Info("ready", s.identity()...)
		} else if !s.leaving.Load() {
			s.log.Warn("not ready any more", zap.Error(fault))
		}
	}
	if fault == nil {
		if w.greeted {
			return nil
		}
		w.greeted = true
		return errors.Join(markServed(s.settings), s.greetReady(stdout))
	}
	if w.said.IsZero() {
		w.said = now // delay the first log line, so that a quick start logs none
	}
	if now.Sub(w.said) >= notReadyLogInterval && !w.greeted {
		w.said = now
		s.log.Info("not ready yet", zap.Error(fault))
	}
	return nil
}

// warnOfDroppedLines leaves a warning in the history, and in the log once that is read again.
func (w *readyWatch) warnOfDroppedLines(now time.Time) {
	if dropped := logqueue.Dropped(); dropped > w.dropped && now.Sub(w.warned) >= time.Minute {
		w.server.log.Warn("log lines were dropped, because whatever reads the log does not keep up", zap.Uint64("lines", dropped-w.dropped))
		w.dropped = dropped
		w.warned = now
	}
}

// probe returns nil if load balancers should send calls to the process, and otherwise the reason.
func (s *server) probe() error {
	if s.leaving.Load() {
		return errors.New("stopping: the process still serves calls, but load balancers should send no more")
	}
	if err := s.ready(); err != nil || s.node == nil {
		return err
	}
	return s.node.Joined()
}

// pause returns the time until the next readiness check.
func (w *readyWatch) pause() time.Duration {
	if w.ready {
		return readyLookInterval
	}
	return lookInterval
}

func (s *server) identity() []zap.Field {
	if s.node == nil {
		return nil
	}
	return []zap.Field{zap.String("cluster", s.node.ClusterID()), zap.String("node", s.node.ID())}
}

// setHealth sets the readiness metric, and the gRPC health status on the node and admin ports.
func (s *server) setHealth(ready bool) {
	state, value := healthv1.HealthCheckResponse_NOT_SERVING, 0.0
	if ready {
		state, value = healthv1.HealthCheckResponse_SERVING, 1
	}
	s.health.SetServingStatus("", state)
	s.readiness.Set(value)
}

// listing formats a list for messages, and truncates a long one.
type listing struct{ all []string }

func (l *listing) String() string {
	const shown = 5
	if len(l.all) > shown {
		return strings.Join(l.all[:shown], ", ") + ", …"
	}
	return strings.Join(l.all, ", ")
}
