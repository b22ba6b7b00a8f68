package controller

import (
	"context"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// Change proposes a change of the cluster's records through the local
// replica. It reports false if nothing had to change.
func Change(ctx context.Context, directory *raft.Replica, requestID []byte, change *raftlogv1.DirectoryChange) (*raftlogv1.DirectoryOutcome, bool, error) {
	payload, err := change.MarshalVT()
	if err != nil {
		return nil, false, err
	}
	result, err := directory.Propose(ctx, &raftlogv1.Command{Kind: kindOf(change), RequestId: requestID, Payload: payload})
	if err != nil {
		return nil, false, err
	}
	switch result.GetStatus() {
	case raftlogv1.Result_STATUS_OK, raftlogv1.Result_STATUS_ALREADY:
		outcome := &raftlogv1.DirectoryOutcome{}
		err := outcome.UnmarshalVT(result.GetPayload())
		return outcome, result.GetStatus() == raftlogv1.Result_STATUS_OK, err
	case raftlogv1.Result_STATUS_INVALID:
		return nil, false, fmt.Errorf("%w: %s", fault.ErrBadRequest, result.GetMessage())
	default:
		return nil, false, fmt.Errorf("%w: %s", fault.ErrRefused, result.GetMessage())
	}
}

// kindOf is the kind of command for a change. Where a format begins replicas of releases
// that do not know it must stop: they may run for a moment, on the directory of a node that
// was away while the format was activated.
func kindOf(change *raftlogv1.DirectoryChange) raftlogv1.Kind {
	if clusterv1.FeatureActivationCommand.In(change.GetActivateFormat().GetFormat()) {
		return raftlogv1.Kind_KIND_ACTIVATE_FORMAT
	}
	return raftlogv1.Kind_KIND_CHANGE_DIRECTORY
}
