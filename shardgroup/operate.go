package shardgroup

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/duties"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// Bounds of the lists that operators ask for.
const (
	defaultListed = 100
	maxListed     = 10_000
)

func listLimit(asked uint32) int {
	if asked == 0 {
		return defaultListed
	}
	return int(min(asked, maxListed))
}

// dataGroup returns a group that holds data. The directory's state machine knows
// no command about blocks.
func (s service) dataGroup(id uint64) (*raft.Replica, error) {
	if id == clusterv1.DirectoryGroup {
		return nil, fmt.Errorf("%w: group %d is the directory, it holds no data", fault.ErrBadRequest, id)
	}
	return s.group(id)
}

// PollCompaction answers on the group's leader only.
func (s service) PollCompaction(ctx context.Context, request *nodev1.PollCompactionRequest) (*nodev1.PollCompactionResponse, error) {
	_, err := s.dataGroup(request.GetGroupId())
	var response *nodev1.PollCompactionResponse
	if err == nil {
		response, err = s.node.duties.Poll(ctx, request)
	}
	if errors.Is(err, duties.ErrNotLeading) {
		err = fault.WithLeader(err, s.node.member.LeaderNode(request.GetGroupId()))
	}
	err = fault.ToStatus(err, request.GetGroupId())
	s.node.metrics.duties.Polled(status.Code(err))
	if err != nil {
		return nil, err
	}
	s.node.countResults(request)
	return response, nil
}

// inspect shows a data group's state, as of now, within the limits of reads.
func (s service) inspect(ctx context.Context, groupID uint64, fn func(context.Context, statemachine.View) error) error {
	_, err := s.dataGroup(groupID)
	if err == nil {
		_, err = s.read(ctx, reading{group: groupID, who: readKind{kind: "operations"}}, func(ctx context.Context, _ growth) statemachine.Query {
			return statemachine.Inspect{Fn: func(v statemachine.View) error {
				if err := ctx.Err(); err != nil {
					return err
				}
				return fn(ctx, v)
			}}
		})
	}
	return fault.ToStatus(err, groupID)
}

// CompactionStatus tells what the group's leader would decide, and why.
func (s service) CompactionStatus(ctx context.Context, request *nodev1.CompactionStatusRequest) (*nodev1.CompactionStatusResponse, error) {
	var response *nodev1.CompactionStatusResponse
	err := s.inspect(ctx, request.GetGroupId(), func(_ context.Context, v statemachine.View) (err error) {
		response, err = s.node.duties.CompactionStatus(v, request.GetGroupId(), listLimit(request.GetLimit()))
		return err
	})
	return response, err
}

// ListTombstones lists those that wait first, the longest waiting before others,
// then those on jobs, by name.
func (s service) ListTombstones(ctx context.Context, request *nodev1.ListTombstonesRequest) (*nodev1.ListTombstonesResponse, error) {
	var response *nodev1.ListTombstonesResponse
	err := s.inspect(ctx, request.GetGroupId(), func(_ context.Context, v statemachine.View) (err error) {
		response, err = duties.ListTombstones(v, listLimit(request.GetLimit()))
		return err
	})
	if response != nil {
		response.Lag = int64(s.node.clock.Lag())
	}
	return response, err
}

// PlanRetention is a sweep from the beginning that removes nothing.
func (s service) PlanRetention(ctx context.Context, request *nodev1.PlanRetentionRequest) (*nodev1.PlanRetentionResponse, error) {
	var response *nodev1.PlanRetentionResponse
	err := s.inspect(ctx, request.GetGroupId(), func(ctx context.Context, v statemachine.View) (err error) {
		response, err = s.node.duties.ExplainRetention(ctx, v, request.GetGroupId(), listLimit(request.GetLimit()))
		return err
	})
	return response, err
}

// ControlCompaction works on any replica: what an operator says stands above what
// a leader decides.
func (s service) ControlCompaction(ctx context.Context, request *nodev1.ControlCompactionRequest) (*nodev1.ControlCompactionResponse, error) {
	changed, err := s.controlCompaction(ctx, request)
	if err != nil {
		return nil, fault.ToStatus(err, request.GetGroupId())
	}
	return &nodev1.ControlCompactionResponse{Changed: changed}, nil
}

var controlActions = map[nodev1.ControlCompactionRequest_Action]raftlogv1.ControlCompaction_Action{
	nodev1.ControlCompactionRequest_ACTION_PAUSE:      raftlogv1.ControlCompaction_ACTION_PAUSE,
	nodev1.ControlCompactionRequest_ACTION_RESUME:     raftlogv1.ControlCompaction_ACTION_RESUME,
	nodev1.ControlCompactionRequest_ACTION_RETRY_JOB:  raftlogv1.ControlCompaction_ACTION_RETRY_JOB,
	nodev1.ControlCompactionRequest_ACTION_CANCEL_JOB: raftlogv1.ControlCompaction_ACTION_CANCEL_JOB,
}

func (s service) controlCompaction(ctx context.Context, request *nodev1.ControlCompactionRequest) (changed bool, err error) {
	action, known := controlActions[request.GetAction()]
	if !known {
		return false, fmt.Errorf("%w: %s is no action", fault.ErrBadRequest, request.GetAction())
	}
	ofJob := action == raftlogv1.ControlCompaction_ACTION_RETRY_JOB || action == raftlogv1.ControlCompaction_ACTION_CANCEL_JOB
	if ofJob != (request.GetJob() != "") {
		return false, fmt.Errorf("%w: retry and cancel need the name of a job, pause and resume take none", fault.ErrBadRequest)
	}
	g, err := s.dataGroup(request.GetGroupId())
	if err != nil {
		return false, err
	}
	control := &raftlogv1.ControlCompaction{Action: action, Job: request.GetJob()}
	result, err := groups.Propose(ctx, g, groups.Command{Kind: raftlogv1.Kind_KIND_CONTROL_COMPACTION, Payload: control})
	if result.GetStatus() == raftlogv1.Result_STATUS_CONFLICT {
		return false, fmt.Errorf("%w: %s: it has ended, or was never of this group; look at the group's compaction status", fault.ErrBadRequest, result.GetMessage())
	}
	return result.GetStatus() == raftlogv1.Result_STATUS_OK, err
}
