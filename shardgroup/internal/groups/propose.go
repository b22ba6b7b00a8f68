package groups

import (
	"context"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// Command is a command for a group's state machine.
type Command struct {
	Kind raftlogv1.Kind
	// Range is the range that the group must own. It is nil for commands about the whole group.
	Range   *clusterv1.RangeRef
	Payload interface{ MarshalVT() ([]byte, error) }
	// Outcome receives the result's payload if the command succeeds. It may be nil.
	Outcome interface{ UnmarshalVT([]byte) error }
	// RequestID is shared by all attempts of a command. If it is nil, Propose generates one.
	RequestID []byte
}

// Propose replicates a command and waits until it is applied. The error is nil if the command took effect, now or earlier.
//
// If the state machine refuses the command, Propose returns both the result and the error from Refusal, so that callers can
// handle particular statuses. If raft.Replica.Propose fails, the result is nil.
func Propose(ctx context.Context, g *raft.Replica, command Command) (*raftlogv1.Result, error) {
	payload, err := command.Payload.MarshalVT()
	if err != nil {
		return nil, err
	}
	if command.RequestID == nil {
		command.RequestID = raft.NewRequestID()
	}
	result, err := g.Propose(ctx, &raftlogv1.Command{Kind: command.Kind, RequestId: command.RequestID, Range: command.Range, Payload: payload})
	if err != nil {
		return nil, err
	}
	if err := Refusal(result); err != nil {
		return result, err
	}
	if command.Outcome != nil {
		if err := command.Outcome.UnmarshalVT(result.GetPayload()); err != nil {
			return nil, err
		}
	}
	return result, nil
}

// Refusal converts the status of a command's result into an error. It returns nil if the command took effect, now or in an earlier attempt.
func Refusal(result *raftlogv1.Result) error {
	switch result.GetStatus() {
	case raftlogv1.Result_STATUS_OK, raftlogv1.Result_STATUS_ALREADY:
		return nil
	case raftlogv1.Result_STATUS_INVALID:
		return fmt.Errorf("%w: %s", fault.ErrBadRequest, result.GetMessage())
	case raftlogv1.Result_STATUS_ROUTE:
		return &statemachine.RouteRefusal{Detail: result.GetRoute()}
	default:
		return fmt.Errorf("%w: %s: %s", fault.ErrRefused, result.GetStatus(), result.GetMessage())
	}
}

// Proposers cut bulk work into commands of about PieceCost, which take some 20 ms to apply. The unit is a block that is
// dropped with its index shard. IndexingCost is that of a block that is indexed, or removed by itself.
const PieceCost, ShardCost, IndexingCost = 1024, 24, 4
