package importer

import (
	"context"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// pause pauses compaction in all groups. Otherwise blocks could be compacted during the import. A repeated import would then add
// those blocks again, although their data is already in the compaction results.
func (i *Import) pause(ctx context.Context) error {
	answer, err := call(ctx, i, i.compactionStatus, &adminv1.CompactionStatusRequest{Limit: 1})
	if err != nil {
		return fmt.Errorf("get the compaction status: %w", err)
	}
	var running []uint64
	for _, group := range answer.GetGroups() {
		if group.GetStatus().GetPaused() {
			i.report.PausedBefore = append(i.report.PausedBefore, group.GetGroupId())
		} else {
			running = append(running, group.GetGroupId())
		}
	}
	i.report.PausedHere = running // set before the call, which may pause these groups even if it returns an error
	return i.control(ctx, nodev1.ControlCompactionRequest_ACTION_PAUSE, "pause compaction")
}

// resume resumes compaction in the groups that this import paused. It is called after the import is complete, or if it was
// rejected before any change.
func (i *Import) resume(ctx context.Context) error {
	if err := i.control(ctx, nodev1.ControlCompactionRequest_ACTION_RESUME, "resume compaction"); err != nil {
		return fmt.Errorf("%w; to try again, run: skerry compaction resume", err)
	}
	i.report.PausedHere = nil
	return nil
}

func (i *Import) control(ctx context.Context, act nodev1.ControlCompactionRequest_Action, what string) error {
	if len(i.report.PausedHere) == 0 {
		return nil
	}
	request := &adminv1.ControlCompactionRequest{Action: act} // without ids, it also covers empty groups and those that are created later
	if len(i.report.PausedBefore) > 0 {                       // The resume will list group ids, so pause only those groups.
		request.GroupIds = i.report.PausedHere
	}
	_, err := call(ctx, i, i.controlCompaction, request)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// The router reports an unreachable group inside a successful response. The next two methods turn that into an error, so that the
// call is retried while the group elects a leader.

func (i *Import) compactionStatus(
	ctx context.Context, request *adminv1.CompactionStatusRequest, options ...grpc.CallOption,
) (*adminv1.CompactionStatusResponse, error) {
	answer, err := i.cluster.Admin.CompactionStatus(ctx, request, options...)
	if err != nil {
		return nil, err
	}
	return answer, silent(answer.GetGroups())
}

func (i *Import) controlCompaction(
	ctx context.Context, request *adminv1.ControlCompactionRequest, options ...grpc.CallOption,
) (*adminv1.ControlCompactionResponse, error) {
	answer, err := i.cluster.Admin.ControlCompaction(ctx, request, options...)
	if err != nil {
		return nil, err
	}
	return answer, silent(answer.GetGroups())
}

// silent returns an Unavailable error for the first group that did not respond, or nil.
func silent[G interface {
	GetGroupId() uint64
	GetError() string
}](groups []G) error {
	for _, group := range groups {
		if group.GetError() != "" {
			return status.Errorf(codes.Unavailable, "group %d: %s", group.GetGroupId(), group.GetError())
		}
	}
	return nil
}
