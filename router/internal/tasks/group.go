// Package tasks runs goroutines that end with the router, and turns their panics into errors.
package tasks

import (
	"context"
	"errors"
	"runtime/debug"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// ErrClosed ends what would begin after the router has closed.
var ErrClosed = errors.New("router is closed")

// Group runs goroutines that end with the router.
type Group struct {
	life   context.Context
	stop   context.CancelFunc
	log    *zap.Logger
	panics prometheus.Counter

	mu     sync.Mutex
	closed bool
	work   sync.WaitGroup
}

// New makes a group whose work ends with Close.
func New(log *zap.Logger) *Group {
	g := &Group{log: log, panics: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "skerry_router_panics_total",
		Help: "Panics outside of request handlers that were turned into errors. Each is a bug: the log has its stack.",
	})}
	g.life, g.stop = context.WithCancel(context.Background())
	return g
}

// Collectors count panics.
func (g *Group) Collectors() []prometheus.Collector { return []prometheus.Collector{g.panics} }

// Start runs work on a goroutine, with a context that ends with the router; false if
// that has closed.
func (g *Group) Start(work func(context.Context)) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}
	g.work.Go(func() { work(g.life) })
	return true
}

// Run does work on the caller's goroutine. Close waits for it.
func (g *Group) Run(work func(context.Context) error) error {
	g.mu.Lock()
	if g.closed {
		g.mu.Unlock()
		return ErrClosed
	}
	g.work.Add(1)
	g.mu.Unlock()
	defer g.work.Done()
	return work(g.life)
}

// Recover turns a panic in a call to a node into an error. It must be deferred itself, on
// every goroutine that runs a node's code.
func (g *Group) Recover(text, call string, err *error) {
	if r := recover(); r != nil {
		g.Panicked(text, r, zap.String("call", call))
		*err = status.Error(codes.Internal, "internal error")
	}
}

// Panicked counts and logs what recover returned: on a goroutine of ours a panic would
// end the process instead of the request.
func (g *Group) Panicked(text string, panicked any, fields ...zap.Field) {
	g.panics.Inc()
	g.log.Error(text, append(fields, zap.Any("panic", panicked), zap.ByteString("stack", debug.Stack()))...)
}

// Close ends all work and waits for it.
func (g *Group) Close() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.stop()
	g.work.Wait()
}
