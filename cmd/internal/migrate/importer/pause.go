package importer

import (
	"cmp"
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
	answer, err := call(ctx, i, fromAllGroups(i.cluster.Admin.CompactionStatus), &adminv1.CompactionStatusRequest{Limit: 1})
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
	_, err := call(ctx, i, fromAllGroups(i.cluster.Admin.ControlCompaction), request)
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// groupResponse is one group's part of a response of the admin API.
type groupResponse interface {
	GetGroupId() uint64
	GetError() string
}

// fromAllGroups makes a method fail if a group is unreachable, which the router reports inside a successful response.
// The call is then retried while the group elects a leader.
func fromAllGroups[Q any, A interface{ GetGroups() []G }, G groupResponse](
	method func(context.Context, Q, ...grpc.CallOption) (A, error),
) func(context.Context, Q, ...grpc.CallOption) (A, error) {
	return func(ctx context.Context, request Q, options ...grpc.CallOption) (A, error) {
		answer, err := method(ctx, request, options...)
		return answer, cmp.Or(err, silent(answer.GetGroups()))
	}
}

// silent returns an Unavailable error for the first group that did not respond, or nil.
func silent[G groupResponse](groups []G) error {
	for _, group := range groups {
		if group.GetError() != "" {
			return status.Errorf(codes.Unavailable, "group %d: %s", group.GetGroupId(), group.GetError())
		}
	}
	return nil
}
