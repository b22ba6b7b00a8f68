// Package connections keeps the connections that others open from taking all files that the
// process may open: the store, Raft and the HTTP port need theirs.
//
//	accept ─┬─ below the port's bound ──────────────────────► serve
//	        ├─ one had no call for 10 s: closed for this one ─► serve
//	        └─ else: turned away
//
// So clients that leave connections open shut nobody out.
package connections

import (
	"container/list"
	"net"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
)

// idleLeast is how long a connection has had no call, at least, that is closed for another. A
// call begins when its request has been read, which takes less.
const idleLeast = 10 * time.Second

// Options of a listener.
type Options struct {
	// The setting of the port's address, for people and metrics.
	Port string
	// Connections at a time.
	Max int
	// Ends a connection whose peer does not acknowledge what it was sent for so long; 0
	// leaves it to the system.
	Unacked time.Duration
	// See idleLeast, the default.
	IdleLeast time.Duration
}

// Listener takes no more connections than its port may have. Whoever serves them must tell
// which are in use: see ServerOptions and ConnState. Methods may be called concurrently.
type Listener struct {
	net.Listener
	options            Options
	log                *zap.Logger
	open               prometheus.Gauge
	turnedAway, closed prometheus.Counter

	mu sync.Mutex
	// By the address that the connection gives for its peer: the pointer, since a peer may
	// come again from the same port before the end of its last connection is noticed.
	conns map[net.Addr]*conn
	// Those without a call, longest first.
	idle list.List
}

// conn is a connection of a Listener, which guards all but the first two fields.
type conn struct {
	net.Conn
	listener *Listener
	peer     net.Addr
	calls    int
	since    time.Time     // without a call
	place    *list.Element // in idle; nil during calls
}

// Bound wraps a listener.
func Bound(listener net.Listener, options Options, log *zap.Logger, metrics *Metrics) *Listener {
	if options.IdleLeast == 0 {
		options.IdleLeast = idleLeast
	}
	metrics.most.WithLabelValues(options.Port).Set(float64(options.Max))
	return &Listener{
		Listener: listener, options: options, log: rare(log), conns: map[net.Addr]*conn{},
		open: metrics.open.WithLabelValues(options.Port), turnedAway: metrics.turnedAway.WithLabelValues(options.Port),
		closed: metrics.closed.WithLabelValues(options.Port),
	}
}

// rare lets a line of each kind through in a minute: clients that are turned away come again.
func rare(log *zap.Logger) *zap.Logger {
	return log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return zapcore.NewSamplerWithOptions(core, time.Minute, 1, 0)
	}))
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	for {
		accepted, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		if l.options.Unacked > 0 {
			limitUnacked(accepted, l.options.Unacked)
		}
		c := &conn{Conn: accepted, listener: l, peer: accepted.RemoteAddr()}
		displaced, admitted := l.admit(c, time.Now())
		if displaced != nil {
			l.closed.Inc()
			l.log.Warn("a port has as many connections as it takes: idle ones are closed for new ones. Look for clients that leave connections open",
				zap.String("port", l.options.Port), zap.Int("max", l.options.Max), zap.Stringer("closed", displaced.peer))
			_ = displaced.Close() // its server notices
		}
		if admitted {
			return c, nil
		}
		l.turnedAway.Inc()
		l.log.Error("a port has as many connections as it takes: new ones are turned away. Look for clients that open too many, or raise the limit of open files and, for grpc.address, -limits.max-connections",
			zap.String("port", l.options.Port), zap.Int("max", l.options.Max), zap.Stringer("from", c.peer))
		_ = accepted.Close()
	}
}

// admit finds a place for a connection, if need be that of an idle one, which the caller closes.
func (l *Listener) admit(c *conn, now time.Time) (displaced *conn, admitted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.conns) >= l.options.Max {
		longest := l.idle.Front()
		if longest == nil || now.Sub(longest.Value.(*conn).since) < l.options.IdleLeast {
			return nil, false
		}
		displaced = longest.Value.(*conn)
		l.remove(displaced)
	}
	l.conns[c.peer] = c
	c.since, c.place = now, l.idle.PushBack(c)
	l.open.Inc()
	return displaced, true
}

// remove forgets a connection; one that is forgotten already is left alone. The lock is held.
func (l *Listener) remove(c *conn) {
	if l.conns[c.peer] != c {
		return
	}
	delete(l.conns, c.peer)
	if c.place != nil {
		l.idle.Remove(c.place)
		c.place = nil
	}
	l.open.Dec()
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.listener.mu.Lock()
	c.listener.remove(c)
	c.listener.mu.Unlock()
	return c.Conn.Close()
}

// RemoteAddr implements net.Conn. It is always the same pointer.
func (c *conn) RemoteAddr() net.Addr { return c.peer }

// begin marks the connection of a peer as in use, until end.
func (l *Listener) begin(peer net.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.conns[peer]
	if c == nil {
		return // it was closed meanwhile
	}
	if c.calls++; c.place != nil {
		l.idle.Remove(c.place)
		c.place = nil
	}
}

func (l *Listener) end(peer net.Addr) {
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.conns[peer]
	if c == nil || c.calls == 0 {
		return
	}
	if c.calls--; c.calls == 0 {
		c.since, c.place = time.Now(), l.idle.PushBack(c)
	}
}
