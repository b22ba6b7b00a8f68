package transport

import (
	"context"
	"errors"

	"github.com/lni/dragonboat/v4/raftio"
	"github.com/lni/dragonboat/v4/raftpb"
)

// peerConnection sends messages over a link, and reconnects when the link has failed. Followers send each other nothing until
// there is an election, so they may not notice that a peer has restarted. Without the reconnect, a vote would be lost on the dead
// link: after a send error, dragonboat drops the message and sends nothing to that peer for up to 1.25 s.
type peerConnection struct {
	link   *link
	parent context.Context
}

var _ raftio.IConnection = (*peerConnection)(nil)

// Close implements raftio.IConnection.
func (c *peerConnection) Close() { c.link.Close() }

// SendMessageBatch implements raftio.IConnection. If the link has failed, it reconnects once and resends the batch. Raft
// tolerates duplicate messages.
func (c *peerConnection) SendMessageBatch(batch raftpb.MessageBatch) error {
	lost := c.link.SendMessageBatch(batch)
	if lost == nil || c.parent.Err() != nil {
		return lost
	}
	c.link.Close()
	link, err := c.link.transport.connect(c.parent, c.link.target, messageKind)
	if err != nil {
		return errors.Join(lost, err)
	}
	c.link = link
	c.link.transport.metrics.reconnects.Inc()
	return link.SendMessageBatch(batch)
}
