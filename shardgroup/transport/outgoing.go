package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// GetConnection implements raftio.ITransport. The connection ends with the
// context.
func (t *Transport) GetConnection(ctx context.Context, target string) (raftio.IConnection, error) {
	link, err := t.connect(ctx, target, messageKind)
	if err != nil {
		return nil, err
	}
	return &peerConnection{link: link, parent: ctx}, nil
}

// GetSnapshotConnection implements raftio.ITransport. The connection ends with
// the context.
func (t *Transport) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	return t.connect(ctx, target, snapshotKind)
}

func (t *Transport) connect(ctx context.Context, target string, k kind) (*link, error) {
	raw, writer, err := t.dial(ctx, target, k)
	if err != nil {
		t.metrics.failedDials.Inc()
		return nil, fmt.Errorf("connect to %s: %w", target, err)
	}
	if err := t.admit(outgoing, raw); err != nil {
		return nil, errors.Join(err, raw.Close())
	}
	l := &link{
		transport: t, target: target, kind: k, raw: raw, conn: writer.conn, writer: *writer,
		repeats: repeats{within: max(0, t.timeouts.repeat)}, commits: commits{proposers: &t.proposers},
		acks: make(chan struct{}, 1), done: make(chan struct{}),
	}
	l.gathered.flush = time.AfterFunc(time.Hour, l.flush)
	l.gathered.flush.Stop()
	l.ctx, l.cancel = context.WithCancelCause(ctx)
	l.stop = context.AfterFunc(l.ctx, func() { _ = raw.Close() })
	go l.listen()
	return l, nil
}

// dial opens a TCP connection and performs the caller's side of the handshake. The connect and the handshake each have their own
// timeout. The DNS lookup of the target counts toward neither timeout.
func (t *Transport) dial(ctx context.Context, target string, k kind) (net.Conn, *frameWriter, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.ctx, cancel)()
	faultCtx, endFault := context.WithTimeout(ctx, t.timeouts.dial)
	defer endFault()
	if err := t.damage(faultCtx, target, Dial); err != nil {
		return nil, nil, err
	}
	raw, err := t.resolver.DialNode(ctx, t.dialer(), target)
	if err != nil {
		return nil, nil, err
	}
	ctx, endHandshake := context.WithTimeout(ctx, t.timeouts.dial)
	defer endHandshake()
	// Interrupt the handshake when the context ends. The callback may still be running after dial has returned.
	stop := context.AfterFunc(ctx, func() { _ = raw.SetDeadline(time.Unix(1, 0)) })
	writer, err := t.present(ctx, raw, target, k)
	if !stop() && err == nil {
		err = ctx.Err()
	}
	if err != nil {
		_ = raw.Close()
		return nil, nil, err
	}
	return raw, writer, nil
}

func (t *Transport) dialer() net.Dialer {
	dialer := net.Dialer{Timeout: t.timeouts.dial, KeepAlive: -1} // Transport.tune sets the keep-alive instead
	if ip := t.options.LocalIP; ip.IsValid() {
		dialer.LocalAddr = &net.TCPAddr{IP: ip.AsSlice(), Zone: ip.Zone()}
	}
	return dialer
}

// present performs the caller's side of the handshake: TLS, if configured, and then the hello.
func (t *Transport) present(ctx context.Context, raw net.Conn, target string, k kind) (*frameWriter, error) {
	if err := t.tune(raw); err != nil {
		return nil, err
	}
	conn := raw
	config, err := t.options.clientTLS(target)
	if err != nil {
		return nil, err
	}
	if config != nil {
		secured := tls.Client(raw, config)
		if err := secured.HandshakeContext(ctx); err != nil {
			return nil, fmt.Errorf("%w: %w", errTLS, err)
		}
		conn = secured
	}
	self := t.self
	self.kind = k
	self.compresses = true
	if _, err := conn.Write(self.append(nil)); err != nil {
		return nil, err
	}
	compressed, err := readAnswer(conn, self.deployment)
	if errors.Is(err, io.EOF) {
		return nil, fmt.Errorf("the peer hung up during the handshake: "+
			"the peer has too many connections, or only one side uses TLS; see the peer's log: %w", err)
	} else if err != nil && strings.Contains(err.Error(), "remote error: tls: expired certificate") {
		return nil, fmt.Errorf("this node's certificate is expired or not yet valid by the peer's clock: "+
			"correct that clock if it is wrong, or renew the certificate: %w", err)
	} else if err != nil {
		return nil, fmt.Errorf("handshake: %w", err)
	}
	writer := &frameWriter{conn: conn, piece: t.timeouts.piece}
	if compressed {
		writer.compressor, err = newCompressor()
	}
	return writer, err
}

// damage calls the injected Fault, if there is one.
func (t *Transport) damage(ctx context.Context, target string, traffic Traffic) error {
	if t.options.Fault == nil {
		return nil
	}
	return t.options.Fault.Outgoing(ctx, target, traffic)
}

// link is an outgoing connection. Except for Close, its methods must not be called concurrently.
type link struct {
	transport *Transport
	target    string
	kind      kind
	raw, conn net.Conn // raw is the TCP connection, and conn adds TLS if configured

	sending  sync.Mutex // guards the five fields below, which both the sending goroutine and the flush timer use
	writer   frameWriter
	repeats  repeats // recently sent large messages
	gathered gathered
	commits  commits
	counted  packets

	ctx    context.Context // ends with the link; its cause says why
	cancel context.CancelCauseFunc
	stop   func() bool
	acks   chan struct{}
	done   chan struct{} // closed when link.listen has returned
}

var (
	_ raftio.IConnection         = (*link)(nil)
	_ raftio.ISnapshotConnection = (*link)(nil)
)

// listen reads from the connection, to receive acknowledgements and to notice when the peer closes it. Otherwise the first send
// after the close would be lost silently, and only the second would fail.
func (l *link) listen() {
	defer l.transport.dismiss(outgoing, l.raw)
	defer close(l.done)
	reader := newFrameReader(l.conn, ackMethod, 0, l.transport.timeouts.piece)
	for {
		_, _, err := reader.next()
		if err == nil && l.kind == messageKind {
			err = fmt.Errorf("%w: unexpected acknowledgement on a message connection", ErrFrame)
		}
		if err != nil {
			l.fail(fmt.Errorf("the peer closed the connection: %w", err))
			return
		}
		loops.Wake(l.acks) // one pending acknowledgement is enough
	}
}

// fail closes the link with a reason. If it is called again, the first reason is kept.
func (l *link) fail(reason error) error {
	l.cancel(reason)
	_ = l.raw.Close() // may be closed already
	return fmt.Errorf("send to %s: %w", l.target, context.Cause(l.ctx))
}

// Close implements raftio.IConnection and raftio.ISnapshotConnection. Data that was already written is still delivered if
// possible.
func (l *link) Close() {
	l.stop()
	l.gathered.flush.Stop()
	_ = l.conn.Close() // may be closed already
	l.cancel(ErrClosed)
	<-l.done
}

// SendMessageBatch implements raftio.IConnection. It drops repeats of large messages, and delays non-urgent messages for
// batching.
func (l *link) SendMessageBatch(batch raftpb.MessageBatch) error {
	l.sending.Lock()
	defer l.sending.Unlock()
	if batch.Requests = l.commits.thin(batch.Requests, time.Now()); len(batch.Requests) == 0 {
		return nil
	}
	if l.ctx.Err() == nil && l.gathered.hold(batch) {
		return nil
	}
	return l.sendBatch(l.gathered.with(batch))
}

// flush sends the delayed messages. If that fails, the link is closed, and the next send returns the error.
func (l *link) flush() {
	l.sending.Lock()
	defer l.sending.Unlock()
	if batch := l.gathered.with(raftpb.MessageBatch{}); len(batch.Requests) > 0 {
		_ = l.sendBatch(batch) // the error is kept as the cause of the link's context
	}
}

func (l *link) sendBatch(batch raftpb.MessageBatch) error {
	requests, dropped := l.repeats.take(batch.Requests, time.Now())
	l.transport.metrics.repeats.Add(float64(dropped))
	if len(requests) == 0 {
		return nil
	}
	batch.Requests = requests
	l.countPackets()
	sent, err := l.send(Messages, messagesMethod, &batch, batch.SizeUpperLimit())
	if sent {
		l.repeats.sent(requests, time.Now())
	} else {
		l.repeats.lost()
	}
	return err
}

// SendChunk implements raftio.ISnapshotConnection. For the last chunk, it returns only after the peer has accepted the whole
// snapshot.
func (l *link) SendChunk(chunk raftpb.Chunk) error {
	sent, err := l.send(Snapshot, chunkMethod, &chunk, chunk.Size())
	if err != nil || !sent || !chunk.IsLastChunk() {
		return err
	}
	timer := time.NewTimer(l.transport.timeouts.ack)
	defer timer.Stop()
	select {
	case <-l.acks:
		return nil
	case <-timer.C:
		return l.fail(fmt.Errorf("the snapshot was not acknowledged within %s", l.transport.timeouts.ack))
	case <-l.ctx.Done():
		return l.fail(fmt.Errorf("the peer did not accept the snapshot: %w", context.Cause(l.ctx)))
	}
}

// send writes one frame. It returns false without an error if an injected Fault dropped the frame.
func (l *link) send(traffic Traffic, method method, message marshaler, sizeMax int) (bool, error) {
	if err := l.transport.damage(l.ctx, l.target, traffic); errors.Is(err, ErrDrop) {
		return false, nil
	} else if err != nil {
		return false, l.fail(err)
	}
	if l.ctx.Err() != nil {
		return false, l.fail(ErrClosed)
	}
	n, err := l.writer.write(method, message, sizeMax)
	if err != nil {
		return false, l.fail(err)
	}
	l.transport.metrics.sent(l.kind, n)
	return true, nil
}
