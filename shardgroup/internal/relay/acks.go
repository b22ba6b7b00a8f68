package relay

import (
	"errors"
	"fmt"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// ackRetry is the pause after acks have failed. Without it the relay would spin during a leadership transfer, when acks fail at once.
const ackRetry = 100 * time.Millisecond

// ackGroup holds the acks for the streams of one range.
type ackGroup struct {
	Ref  *clusterv1.RangeRef
	Acks []*raftlogv1.TransferAck
}

// ByRange groups acks by the range of their streams.
func (v outboxView) ByRange(acks []*raftlogv1.TransferAck) []ackGroup {
	var groups []ackGroup
	places := map[uint64]int{}
	for _, ack := range acks {
		r := v.streamRange(ack.GetStream())
		if r == nil {
			continue // the stream has moved to another group, together with its outbox
		}
		place, known := places[r.GetRangeId()]
		if !known {
			place = len(groups)
			places[r.GetRangeId()] = place
			groups = append(groups, ackGroup{Ref: &clusterv1.RangeRef{Keyspace: r.GetKeyspace(), Lo: r.GetLo(), Hi: r.GetHi(), Epoch: r.GetEpoch()}})
		}
		groups[place].Acks = append(groups[place].Acks, ack)
	}
	return groups
}

// ackAll proposes the acks, which remove the accepted transfers from the outboxes.
func (t *tenure) ackAll(groups []ackGroup, scale int) error {
	var errs []error
	first := firstAcks(scale * t.size.partAcks)
	for _, g := range groups {
		err := inParts(g.Acks, first, func(part []*raftlogv1.TransferAck) error {
			err := t.ack(g.Ref, part)
			if errors.Is(err, fault.ErrRefused) { // a refusal affects only this subset of the acks, so continue with the rest
				errs, err = append(errs, err), nil
			}
			return err
		})
		errs = append(errs, err)
	}
	err := errors.Join(errs...)
	if err != nil {
		loops.Pause(t.ctx, ackRetry)
	}
	return err
}

func firstAcks(limit int) func([]*raftlogv1.TransferAck) []*raftlogv1.TransferAck {
	return func(acks []*raftlogv1.TransferAck) []*raftlogv1.TransferAck { return acks[:min(len(acks), limit)] }
}

// ack proposes acks as one command. After a conflict it splits the acks into two halves and retries each half, so that one refused ack
// does not block the others.
func (t *tenure) ack(ref *clusterv1.RangeRef, acks []*raftlogv1.TransferAck) error {
	command := groups.Command{Kind: raftlogv1.Kind_KIND_ACK_TRANSFERS, Range: ref, Payload: &raftlogv1.AckTransfers{Acks: acks}}
	result, err := t.node.options.Groups.Propose(t.ctx, t.group, command)
	switch {
	case err == nil:
		t.metrics.acked.Add(float64(len(acks)))
		return nil
	case result == nil, result.GetStatus() == raftlogv1.Result_STATUS_ROUTE:
		return err
	case result.GetStatus() == raftlogv1.Result_STATUS_CONFLICT:
		if half := len(acks) / 2; half > 0 {
			return errors.Join(t.ack(ref, acks[:half]), t.ack(ref, acks[half:]))
		}
	}
	return fmt.Errorf("%w: ack of transfer %d of stream %d to tenant %.128q: %s: %s", fault.ErrRefused,
		acks[0].GetNumber(), acks[0].GetStream(), acks[0].GetTenant(), result.GetStatus(), result.GetMessage())
}
