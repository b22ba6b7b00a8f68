package raft

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
)

// redialAfter is the pause before an unreachable node is dialed again. It is shorter than the minimum election timeout, so that
// a returning node hears from its leaders before it asks for votes.
const redialAfter = 250 * time.Millisecond

// mailbox sits between dragonboat and the transport. It
//
//   - can deliver messages to the node's own replicas (see campaign);
//   - strips the group suffix from addresses (see registry);
//   - hides connection failures from dragonboat, which would otherwise redial once for each group;
//   - delays messages that announce commits which are not on disk yet (see durableIndexes);
//   - passes incoming traffic through the intake.
type mailbox struct {
	config.TransportFactory
	intake  *intake
	dropped prometheus.Counter
	log     *zap.Logger
	deliver atomic.Pointer[raftio.MessageHandler]
	outages outages
	durable durableIndexes
}

// outages counts the failing connections to each address, so that an outage is logged once and not for each connection.
type outages struct {
	mu      sync.Mutex
	failing map[string]int
}

// begin counts a failing connection, and reports whether it is the first one to the address.
func (o *outages) begin(address string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.failing == nil {
		o.failing = map[string]int{}
	}
	o.failing[address]++
	return o.failing[address] == 1
}

// end removes a failing connection from the count, and reports whether it was the last one to the address.
func (o *outages) end(address string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.failing[address]--
	if o.failing[address] > 0 {
		return false
	}
	delete(o.failing, address)
	return true
}

// Create implements config.TransportFactory.
func (m *mailbox) Create(c config.NodeHostConfig, messages raftio.MessageHandler, chunks raftio.ChunkHandler) raftio.ITransport {
	m.deliver.Store(&messages)
	return &mailTransport{ITransport: m.TransportFactory.Create(c, m.intake.messages(messages), m.intake.chunks(chunks)), mailbox: m}
}

// mailTransport wraps a transport, and strips the group suffix from the addresses that dragonboat dials.
type mailTransport struct {
	raftio.ITransport
	mailbox *mailbox
}

// GetConnection implements raftio.ITransport. It does not connect yet.
func (t *mailTransport) GetConnection(ctx context.Context, target string) (raftio.IConnection, error) {
	return &mailConnection{
		mailbox: t.mailbox, address: addressOf(target), ctx: ctx,
		connect: func(address string) (raftio.IConnection, error) { return t.ITransport.GetConnection(ctx, address) },
	}, nil
}

// GetSnapshotConnection implements raftio.ITransport.
func (t *mailTransport) GetSnapshotConnection(ctx context.Context, target string) (raftio.ISnapshotConnection, error) {
	return t.ITransport.GetSnapshotConnection(ctx, addressOf(target))
}

// mailConnection sends messages while its node is reachable, and otherwise drops them, which Raft tolerates. Only one goroutine
// uses it.
type mailConnection struct {
	mailbox *mailbox
	address string
	ctx     context.Context
	connect func(address string) (raftio.IConnection, error)

	conn raftio.IConnection // nil while disconnected
	// again is the earliest time to redial. failing is true while the connection is counted in outages.
	again   time.Time
	failing bool
}

// Close implements raftio.IConnection.
func (c *mailConnection) Close() {
	c.drop()
	if c.failing {
		c.failing = false
		c.mailbox.outages.end(c.address)
	}
}

func (c *mailConnection) drop() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// SendMessageBatch implements raftio.IConnection. It fails only once the connection's
// context has ended.
func (c *mailConnection) SendMessageBatch(batch raftpb.MessageBatch) error {
	if c.conn == nil && time.Now().Before(c.again) || !c.mailbox.durable.await(c.ctx, batch.Requests) {
		c.mailbox.dropped.Add(float64(len(batch.Requests)))
		return nil
	}
	err := c.send(batch)
	if err == nil {
		if c.failing {
			c.failing = false
			if c.mailbox.outages.end(c.address) {
				c.mailbox.log.Info("a node can be reached again by Raft", zap.String("address", c.address))
			}
		}
		return nil
	}
	c.drop()
	if c.ctx.Err() != nil {
		return err
	}
	c.again = time.Now().Add(redialAfter)
	c.mailbox.dropped.Add(float64(len(batch.Requests)))
	if !c.failing {
		c.failing = true
		if c.mailbox.outages.begin(c.address) {
			c.mailbox.log.Warn("a node cannot be reached by Raft, retrying: check that it is running and that its Raft address is reachable",
				zap.String("address", c.address), zap.Error(err))
		}
	}
	return nil
}

func (c *mailConnection) send(batch raftpb.MessageBatch) error {
	if c.conn == nil {
		conn, err := c.connect(c.address)
		if err != nil {
			return err
		}
		c.conn = conn
	}
	return c.conn.SendMessageBatch(batch)
}
