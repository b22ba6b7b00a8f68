package moves

import (
	"context"
	"fmt"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// StepMove is refused in the answer, not by an error, if repeating the step would not help.
func (m *Moves) StepMove(ctx context.Context, request *nodev1.StepMoveRequest) (*nodev1.StepMoveResponse, error) {
	g, err := m.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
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

// StepAnswer words what became of a step.
func StepAnswer(group uint64, result *raftlogv1.Result) (*nodev1.StepMoveResponse, error) {
	response := &nodev1.StepMoveResponse{Outcome: &raftlogv1.MoveOutcome{}, Already: result.GetStatus() == raftlogv1.Result_STATUS_ALREADY}
	switch result.GetStatus() {
	case raftlogv1.Result_STATUS_OK, raftlogv1.Result_STATUS_ALREADY:
	case raftlogv1.Result_STATUS_ROUTE:
		// The group has no identity yet.
		return nil, &statemachine.RouteRefusal{Detail: result.GetRoute()}
	default:
		response.Refusal = fmt.Sprintf("group %d: %s", group, result.GetMessage())
	}
	return response, response.Outcome.UnmarshalVT(result.GetPayload())
}

// CopyRange is answered by the group's leader only.
func (m *Moves) CopyRange(ctx context.Context, request *nodev1.CopyRangeRequest) (*nodev1.CopyRangeResponse, error) {
	response, err := m.copyRange(ctx, request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetOperation().GetGroupId())
	}
	// A copy guesses its size by how far it is among the points, of which a range may have few.
	if p := response.GetProgress(); p != nil && p.GetTotalBytes() != p.GetBytes() {
		if size := m.options.Census.Bytes(request.GetOperation().GetBefore()[0]); size > p.GetBytes() {
			p.TotalBytes = size
		}
	}
	return response, nil
}

// DigestMove does not count as a question: it waits for nobody, and few move at a time.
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

// ReplaceRanges is refused in the answer, not by an error, if the group does not
// own the ranges: repeating it would not help.
func (m *Moves) ReplaceRanges(ctx context.Context, request *nodev1.ReplaceRangesRequest) (*nodev1.ReplaceRangesResponse, error) {
	g, err := m.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	result, err := m.options.Groups.Propose(ctx, g, groups.Command{Kind: raftlogv1.Kind_KIND_REPLACE_RANGES, Payload: request.GetRanges()})
	switch {
	case err == nil:
		return &nodev1.ReplaceRangesResponse{}, nil
	case result == nil, result.GetStatus() == raftlogv1.Result_STATUS_ROUTE: // ROUTE means that the group has no identity yet
		return nil, fault.ToStatus(err, request.GetGroupId())
	default:
		return &nodev1.ReplaceRangesResponse{Refusal: result.GetMessage(), Current: result.GetRoute().GetCurrent()}, nil
	}
}
