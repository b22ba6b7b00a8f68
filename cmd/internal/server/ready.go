package server

import (
	"errors"
	"io"
	"strings"
	"time"

	"go.uber.org/zap"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/skerrydb/skerry/router"
)

// sayInterval is the time between two lines about what a start waits for.
const sayInterval = 15 * time.Second

// readyWatch follows whether the process is ready, for health, log and people.
type readyWatch struct {
	server  *server
	greeted bool
	ready   bool
	said    time.Time
}

// look is called again and again by one goroutine.
func (w *readyWatch) look(now time.Time, stdout io.Writer) error {
	s := w.server
	s.router.SetServing(s.router.Ready())
	// A node ends by itself, and first marks its data directory.
	if err := s.router.Fault(); errors.Is(err, router.ErrSuperseded) && s.node == nil {
		return err
	}
	fault := s.ready()
	if ready := fault == nil; ready != w.ready {
		w.ready = ready
		s.setHealth(ready)
		if !ready {
			s.log.Warn("not ready any more", zap.Error(fault))
		} else {
			s.log.Info("ready", s.identity()...)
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
		w.said = now // what takes a moment is not worth a line
	}
	if now.Sub(w.said) >= sayInterval && !w.greeted {
		w.said = now
		s.log.Info("not ready yet", zap.Error(fault))
	}
	return nil
}

// pause is the time until the next look.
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

// setHealth sets what gRPC's health service says on the ports for operators and
// nodes, and the metric.
func (s *server) setHealth(ready bool) {
	state, value := healthv1.HealthCheckResponse_NOT_SERVING, 0.0
	if ready {
		state, value = healthv1.HealthCheckResponse_SERVING, 1
	}
	s.health.SetServingStatus("", state)
	s.readiness.Set(value)
}

// listing writes a list for people, cut short.
type listing struct{ all []string }

func (l *listing) String() string {
	const shown = 5
	if len(l.all) > shown {
		return strings.Join(l.all[:shown], ", ") + ", …"
	}
	return strings.Join(l.all, ", ")
}
