package transport

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/dns"
	"github.com/skerrydb/skerry/internal/unacked"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// ErrClosed means that the transport or the connection was closed.
var ErrClosed = errors.New("the Raft transport is closed")

// Transport is a node's end of the connections with its peers. All methods may be
// called concurrently.
type Transport struct {
	options    Options
	timeouts   timeouts
	resolver   *dns.Resolver
	log        *zap.Logger
	registerer prometheus.Registerer
	metrics    *metrics
	listen     string
	self       hello // this node's hello; kind is set per connection
	messages   raftio.MessageHandler
	chunks     raftio.ChunkHandler
	proposers  proposers
	losses     *losses
	hungUp     func(address string)

	ctx    context.Context // ends at Close
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu       sync.Mutex
	listener net.Listener // nil before Start
	// open holds the open connections, keyed by direction (incoming or outgoing). Each connection has a goroutine.
	open   map[string]map[net.Conn]struct{}
	closed bool
}

var _ raftio.ITransport = (*Transport)(nil)

func newTransport(f *Factory, listen string, self hello, messages raftio.MessageHandler, chunks raftio.ChunkHandler) *Transport {
	t := &Transport{
		options: f.options, timeouts: f.timeouts, resolver: dns.Default, log: f.log, registerer: f.registerer, metrics: newMetrics(),
		listen: listen, self: self, messages: messages, chunks: chunks, losses: f.losses,
		open: map[string]map[net.Conn]struct{}{incoming: {}, outgoing: {}},
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// Name implements raftio.ITransport.
func (t *Transport) Name() string {
	if t.options.ServerTLS != nil {
		return "skerry-tls"
	}
	return "skerry-tcp"
}

// Start implements raftio.ITransport by starting to listen. The caller must call Close later, even if Start fails.
func (t *Transport) Start() error {
	if ip := t.options.LocalIP; ip.IsValid() {
		// Check the local IP now, so that a wrong IP makes Start fail, instead of making every dial fail later.
		probe, err := net.Listen("tcp", net.JoinHostPort(ip.String(), "0"))
		if err != nil {
			return fmt.Errorf("connections to other nodes cannot come from %s: set the local IP to an address of this host, or leave it unset: %w", ip, err)
		}
		if err := probe.Close(); err != nil {
			return err
		}
	}
	// Disable the default keep-alive, because Transport.tune configures it instead.
	listener, err := (&net.ListenConfig{KeepAlive: -1}).Listen(t.ctx, "tcp", t.listen)
	if err != nil {
		return fmt.Errorf("listen for Raft: %w", err)
	}
	if err := t.metrics.Register(t.registerer); err != nil {
		return errors.Join(err, listener.Close())
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed || t.listener != nil {
		t.metrics.Unregister(t.registerer)
		return errors.Join(ErrClosed, listener.Close())
	}
	t.listener = listener
	t.wg.Go(func() { t.accept(listener) })
	return nil
}

// Addr returns the address that the transport listens on, nil before Start.
func (t *Transport) Addr() net.Addr {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.listener == nil {
		return nil
	}
	return t.listener.Addr()
}

// Close implements raftio.ITransport. It closes all connections, and waits for running handlers, because dragonboat then frees
// what they use.
func (t *Transport) Close() error {
	t.mu.Lock()
	if t.closed {
		t.mu.Unlock()
		t.wg.Wait()
		return nil
	}
	t.closed = true
	t.cancel()
	var err error
	if t.listener != nil {
		err = t.listener.Close()
	}
	for _, conns := range t.open {
		for conn := range conns {
			_ = conn.Close() // may be closed already
		}
	}
	t.mu.Unlock()
	t.wg.Wait()
	if t.listener != nil {
		t.metrics.Unregister(t.registerer)
	}
	return err
}

// admit registers a connection, and enforces the limit on incoming connections. If admit succeeds, the caller must run a
// goroutine that calls Transport.dismiss when the connection is closed.
func (t *Transport) admit(direction string, conn net.Conn) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return ErrClosed
	}
	if direction == incoming && len(t.open[incoming]) >= t.options.ConnectionsMax {
		return errConnections
	}
	t.open[direction][conn] = struct{}{}
	t.metrics.connections.WithLabelValues(direction).Inc()
	t.wg.Add(1)
	return nil
}

var errConnections = errors.New("too many connections")

func (t *Transport) dismiss(direction string, conn net.Conn) {
	_ = conn.Close() // may be closed already
	t.mu.Lock()
	delete(t.open[direction], conn)
	t.mu.Unlock()
	t.metrics.connections.WithLabelValues(direction).Dec()
	t.wg.Done()
}

// tune sets the TCP options that detect dead peers.
func (t *Transport) tune(conn net.Conn) error {
	tcp, ok := conn.(*net.TCPConn)
	if !ok {
		return nil
	}
	err := tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: t.timeouts.keepAlive, Interval: t.timeouts.keepAlive / 2, Count: 3})
	return errors.Join(err, unacked.Limit(tcp, t.timeouts.unacked))
}

// accept accepts connections until the transport is closed. After an error, such as too many open files, it retries with
// backoff.
func (t *Transport) accept(listener net.Listener) {
	const pauseMax = time.Second
	pause := 5 * time.Millisecond
	for {
		conn, err := listener.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return
		case err != nil:
			t.log.Error("cannot accept Raft connections, will retry", zap.Error(err), zap.Duration("again_in", pause))
			if !loops.Pause(t.ctx, pause) {
				return
			}
			pause = min(2*pause, pauseMax)
			continue
		}
		pause = 5 * time.Millisecond
		if err := t.admit(incoming, conn); err != nil {
			if errors.Is(err, errConnections) {
				t.metrics.refused.WithLabelValues(refusedLimit).Inc()
				t.log.Warn("refused a Raft connection: too many are open", zap.Stringer("from", conn.RemoteAddr()), zap.Int("open", t.options.ConnectionsMax))
			}
			_ = conn.Close()
			continue
		}
		go func() {
			defer t.dismiss(incoming, conn)
			t.serve(conn)
		}()
	}
}
