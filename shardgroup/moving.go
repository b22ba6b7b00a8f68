package shardgroup

import (
	"context"
	"fmt"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// StepMove is refused in the answer, not by an error, if repeating the step would not help.
func (s service) StepMove(ctx context.Context, request *nodev1.StepMoveRequest) (*nodev1.StepMoveResponse, error) {
	g, err := s.dataGroup(request.GetGroupId())
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	switch request.GetStep().GetStep() {
	case raftlogv1.MoveStep_STEP_RECEIVE, raftlogv1.MoveStep_STEP_ROWS:
		if err := s.node.disk.roomForBlocks(); err != nil {
			return nil, fault.ToStatus(err, request.GetGroupId())
		}
	}
	payload, err := request.GetStep().MarshalVT()
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	if reached := s.node.options.move; reached != nil {
		if err := reached(request.GetGroupId(), request.GetStep()); err != nil {
			return nil, fault.ToStatus(err, request.GetGroupId())
		}
	}
	result, err := g.Propose(ctx, &raftlogv1.Command{Kind: raftlogv1.Kind_KIND_MOVE_RANGE, RequestId: raft.NewRequestID(), Payload: payload})
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	response, err := stepAnswer(request.GetGroupId(), result)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return response, nil
}

// stepAnswer words what became of a step.
func stepAnswer(group uint64, result *raftlogv1.Result) (*nodev1.StepMoveResponse, error) {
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
func (s service) CopyRange(ctx context.Context, request *nodev1.CopyRangeRequest) (*nodev1.CopyRangeResponse, error) {
	response, err := s.node.duties.CopyRange(ctx, request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetOperation().GetGroupId())
	}
	// A copy guesses its size by how far it is among the points, of which a range may have few.
	if p := response.GetProgress(); p != nil && p.GetTotalBytes() != p.GetBytes() {
		if size := s.node.census.Bytes(request.GetOperation().GetBefore()[0]); size > p.GetBytes() {
			p.TotalBytes = size
		}
	}
	return response, nil
}

// DigestMove does not count as a question: it waits for nobody, and few move at a time.
func (s service) DigestMove(ctx context.Context, request *nodev1.DigestMoveRequest) (*nodev1.DigestMoveResponse, error) {
	g, err := s.dataGroup(request.GetGroupId())
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	answer, err := g.Read(ctx, statemachine.DigestMove{Context: ctx, Operation: request.GetOperationId(), Span: request.GetSpan()})
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return answer.(*nodev1.DigestMoveResponse), nil
}

// moveRest tells how long moves are to rest for the node's clients. It is asked once for each report.
func (n *Node) moveRest() float64 {
	m := n.cluster.Map()
	moving := m != nil && slices.ContainsFunc(m.Proto().GetRanges(), func(r *clusterv1.Range) bool { return r.GetOperationId() != 0 })
	rest := n.brake.Look(moving || n.scans.Busy())
	n.metrics.moveRest.Set(rest)
	return rest
}
