package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"
	"go.uber.org/zap"
)

// serve handles an incoming connection until either side closes it.
func (t *Transport) serve(raw net.Conn) {
	log := t.log.With(zap.Stringer("from", raw.RemoteAddr()))
	conn, caller, err := t.welcome(raw)
	if err != nil {
		t.refuse(log, err)
		return
	}
	log = log.With(zap.String("node", caller.address), zap.Stringer("carries", caller.kind))
	log.Debug("a Raft connection is established")
	switch err := t.receive(conn, caller); {
	case t.ctx.Err() != nil:
	case errors.Is(err, ErrFrame):
		t.metrics.badFrames.Inc()
		log.Error("closed a Raft connection after a corrupt or unexpected frame; Raft will resend the messages", zap.Error(err))
	default:
		log.Debug("a Raft connection ended", zap.Error(err))
		if t.hungUp != nil && caller.kind == messageKind {
			t.wg.Go(func() { t.hungUp(caller.address) })
		}
	}
}

var errTLS = errors.New("TLS failed")

// welcome performs the listener's side of the handshake, with a timeout.
func (t *Transport) welcome(raw net.Conn) (net.Conn, hello, error) {
	ctx, cancel := context.WithTimeout(t.ctx, t.timeouts.handshake)
	defer cancel()
	if err := t.tune(raw); err != nil {
		return nil, hello{}, err
	}
	if err := raw.SetDeadline(time.Now().Add(t.timeouts.handshake)); err != nil {
		return nil, hello{}, err
	}
	conn := raw
	if t.options.ServerTLS != nil {
		secured := tls.Server(raw, t.options.ServerTLS)
		if err := secured.HandshakeContext(ctx); err != nil {
			if errors.Is(err, io.EOF) {
				return nil, hello{}, err
			}
			return nil, hello{}, fmt.Errorf("%w: %w", errTLS, err)
		}
		conn = secured
	}
	caller, err := readHello(conn)
	if err == nil && caller.deployment != t.self.deployment {
		err = fmt.Errorf("%w: %s has deployment id %d, but this node has %d", ErrForeign, caller.address, caller.deployment, t.self.deployment)
	}
	answer := accepted
	switch {
	case errors.Is(err, ErrForeign):
		answer = otherCluster
	case errors.Is(err, ErrVersion):
		answer = otherVersion
	case err != nil:
		return nil, hello{}, err
	case caller.compresses:
		answer = acceptedCompressed
	}
	if _, err := conn.Write(appendAnswer(nil, answer, t.self.deployment)); err != nil {
		return nil, hello{}, err
	}
	if err != nil {
		// Wait for the caller to disconnect. If this side closed first while part of the hello is still unread, the caller could
		// lose the response.
		_, _ = io.CopyN(io.Discard, conn, 2*addressBytesMax)
		return nil, hello{}, err
	}
	return conn, caller, conn.SetDeadline(time.Time{})
}

// refuse counts and logs a failed handshake.
func (t *Transport) refuse(log *zap.Logger, err error) {
	reason, line := refusedHello, "refused a Raft connection: the caller is not a Raft peer"
	switch {
	case errors.Is(err, io.EOF):
		// A caller that disconnects without sending anything is probably a port check.
		log.Debug("a caller disconnected without sending anything")
		return
	case t.ctx.Err() != nil:
		return
	case errors.Is(err, errTLS):
		reason, line = refusedTLS, "refused a Raft connection: TLS failed"
		if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
			line += ": the caller's certificate is expired or not yet valid by this node's clock: correct the clock if it is wrong, or renew the certificate"
		}
	case errors.Is(err, ErrForeign):
		reason = refusedCluster
		line = "refused a Raft connection: the caller belongs to another cluster; check the peer addresses that are configured in that cluster"
	case errors.Is(err, ErrVersion):
		reason, line = refusedVersion, "refused a Raft connection: the caller uses an incompatible protocol version"
	}
	t.metrics.refused.WithLabelValues(reason).Inc()
	log.Warn(line, zap.Error(err))
}

// receive reads the frames of a connection, and returns the error that has ended it.
func (t *Transport) receive(conn net.Conn, caller hello) (err error) {
	reader := newFrameReader(conn, messagesMethod, t.timeouts.idle, t.timeouts.piece)
	if caller.compresses {
		if reader.decompressor, err = newDecompressor(); err != nil {
			return err
		}
	}
	if caller.kind == messageKind {
		return t.receiveMessages(reader)
	}
	reader.only = chunkMethod
	return t.receiveSnapshot(reader)
}

// receiveMessages passes batches to dragonboat until the connection ends, and returns the error that ended it.
func (t *Transport) receiveMessages(reader *frameReader) error {
	for {
		h, payload, err := reader.next()
		if err != nil {
			return err
		}
		var batch raftpb.MessageBatch
		if err := unmarshal(&batch, payload); err != nil {
			return err
		}
		t.metrics.received(messageKind, headerBytes+h.bytes)
		t.proposers.note(batch.Requests)
		t.messages(batch)
	}
}

var errSnapshot = errors.New("the snapshot was refused")

// receiveSnapshot passes chunks to dragonboat, and acknowledges the last chunk once dragonboat has accepted it. A refused chunk
// ends the connection.
func (t *Transport) receiveSnapshot(reader *frameReader) error {
	writer := frameWriter{conn: reader.conn, piece: t.timeouts.piece}
	for {
		h, payload, err := reader.next()
		if err != nil {
			return err
		}
		var chunk raftpb.Chunk
		if err := unmarshal(&chunk, payload); err != nil {
			return err
		}
		t.metrics.received(snapshotKind, headerBytes+h.bytes)
		if !t.chunks(chunk) {
			return errSnapshot
		}
		if !chunk.IsLastChunk() {
			continue
		}
		if _, err := writer.write(ackMethod, nil, 0); err != nil {
			return err
		}
	}
}

// unmarshal decodes a payload, and turns errors and panics into ErrFrame. Dragonboat's decoders may panic on malformed input.
func unmarshal(message interface{ Unmarshal([]byte) error }, payload []byte) (err error) {
	defer func() {
		if fault := recover(); fault != nil {
			err = fmt.Errorf("%w: its payload cannot be decoded: %v", ErrFrame, fault)
		}
	}()
	if err := message.Unmarshal(payload); err != nil {
		return fmt.Errorf("%w: its payload cannot be decoded: %w", ErrFrame, err)
	}
	return nil
}
