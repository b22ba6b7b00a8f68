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

// ErrClosed is returned for work that would start after the router has closed.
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

// New returns a group whose goroutines run until Close.
func New(log *zap.Logger) *Group {
	g := &Group{log: log, panics: prometheus.NewCounter(prometheus.CounterOpts{
		Name: "skerry_router_panics_total",
		Help: "Panics outside of request handlers that were turned into errors. Each is a bug: the log has its stack.",
	})}
	g.life, g.stop = context.WithCancel(context.Background())
	return g
}

// Collectors returns the panic counter.
func (g *Group) Collectors() []prometheus.Collector { return []prometheus.Collector{g.panics} }

// Start runs work on a new goroutine, with a context that Close cancels. It returns false if the group is already closed.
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

// Recover turns a panic in a call to a node into an error. Every goroutine that runs a node's code must defer it directly.
func (g *Group) Recover(text, call string, err *error) {
	if r := recover(); r != nil {
		g.Panicked(text, r, zap.String("call", call))
		*err = status.Error(codes.Internal, "internal error")
	}
}

// Panicked counts and logs a recovered panic. Goroutines that the router starts must recover, or a panic would end the whole process.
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
