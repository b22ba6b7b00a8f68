package moves

import (
	"context"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// StepMove proposes a step of a move. A permanent refusal is returned in the response, not as an error.
func (m *Moves) StepMove(ctx context.Context, request *nodev1.StepMoveRequest) (*nodev1.StepMoveResponse, error) {
	g, err := m.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	if request.GetStep().GetBefore().GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM {
		m.options.Pace.MovesStreams()
	}
	switch request.GetStep().GetStep() {
	case raftlogv1.MoveStep_STEP_RECEIVE, raftlogv1.MoveStep_STEP_ROWS:
		if err := m.options.Disk.RoomForBlocks(); err != nil {
			return nil, fault.ToStatus(err, request.GetGroupId())
		}
	}
	result, err := m.options.Groups.Propose(ctx, g, groups.Command{Kind: raftlogv1.Kind_KIND_MOVE_RANGE, Payload: request.GetStep()})
	if result == nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	response, err := StepAnswer(request.GetGroupId(), result)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return response, nil
}

// StepAnswer converts the result of a step into a response.
func StepAnswer(group uint64, result *raftlogv1.Result) (*nodev1.StepMoveResponse, error) {
	response := &nodev1.StepMoveResponse{Outcome: &raftlogv1.MoveOutcome{}, Already: result.GetStatus() == raftlogv1.Result_STATUS_ALREADY}
	switch result.GetStatus() {
	case raftlogv1.Result_STATUS_OK, raftlogv1.Result_STATUS_ALREADY:
	case raftlogv1.Result_STATUS_ROUTE:
		// The group has not been initialized yet.
		return nil, &statemachine.RouteRefusal{Detail: result.GetRoute()}
	default:
		response.Refusal = fmt.Sprintf("group %d: %s", group, result.GetMessage())
	}
	return response, response.Outcome.UnmarshalVT(result.GetPayload())
}

// CopyRange continues the copy of a range. Only the leader of the source group can serve it.
func (m *Moves) CopyRange(ctx context.Context, request *nodev1.CopyRangeRequest) (*nodev1.CopyRangeResponse, error) {
	response, err := m.copyRange(ctx, request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetOperation().GetGroupId())
	}
	// Prefer the measured size to the copier's estimate. The copier extrapolates from its position in the range, which is inaccurate
	// if the data is concentrated at a few positions.
	if p := response.GetProgress(); p != nil && p.GetTotalBytes() != p.GetBytes() {
		if size := m.options.Census.Bytes(request.GetOperation().GetBefore()[0]); size > p.GetBytes() {
			p.TotalBytes = size
		}
	}
	return response, nil
}

// DigestMove returns the digest of a span of a moving range. It does not count against the query limits, because only a few ranges
// move at a time.
func (m *Moves) DigestMove(ctx context.Context, request *nodev1.DigestMoveRequest) (*nodev1.DigestMoveResponse, error) {
	g, err := m.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	answer, err := g.Read(ctx, statemachine.DigestMove{Context: ctx, Operation: request.GetOperationId(), Span: request.GetSpan()})
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return answer.(*nodev1.DigestMoveResponse), nil
}

// ReplaceRanges splits or merges a group's ranges. If the group does not own the ranges, the refusal is permanent, and is returned in
// the response instead of as an error.
func (m *Moves) ReplaceRanges(ctx context.Context, request *nodev1.ReplaceRangesRequest) (*nodev1.ReplaceRangesResponse, error) {
	g, err := m.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	result, err := m.options.Groups.Propose(ctx, g, groups.Command{Kind: raftlogv1.Kind_KIND_REPLACE_RANGES, Payload: request.GetRanges()})
	switch {
	case err == nil:
		return &nodev1.ReplaceRangesResponse{}, nil
	case result == nil, result.GetStatus() == raftlogv1.Result_STATUS_ROUTE: // STATUS_ROUTE means that the group is not initialized yet
		return nil, fault.ToStatus(err, request.GetGroupId())
	default:
		return &nodev1.ReplaceRangesResponse{Refusal: result.GetMessage(), Current: result.GetRoute().GetCurrent()}, nil
	}
}
