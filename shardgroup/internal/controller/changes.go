package controller

import (
	"context"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
)

// Change proposes a change to the directory through the local replica. It returns false if nothing had to change.
func Change(ctx context.Context, directory *raft.Replica, requestID []byte, change *raftlogv1.DirectoryChange) (*raftlogv1.DirectoryOutcome, bool, error) {
	outcome := &raftlogv1.DirectoryOutcome{}
	result, err := groups.Propose(ctx, directory, groups.Command{Kind: kindOf(change), RequestID: requestID, Payload: change, Outcome: outcome})
	switch {
	case err == nil:
		return outcome, result.GetStatus() == raftlogv1.Result_STATUS_OK, nil
	case result == nil, result.GetStatus() == raftlogv1.Result_STATUS_INVALID:
		return nil, false, err
	default: // omit the status code, because operators read this error
		return nil, false, fmt.Errorf("%w: %s", fault.ErrRefused, result.GetMessage())
	}
}

// kindOf returns the command kind for a change. Activating a data format has its own kind, so that a replica of an older release,
// which does not know that kind, halts instead of applying the entry. Such a replica may run briefly on a node that was down while the
// format was activated.
func kindOf(change *raftlogv1.DirectoryChange) raftlogv1.Kind {
	if clusterv1.FeatureActivationCommand.In(change.GetActivateFormat().GetFormat()) {
		return raftlogv1.Kind_KIND_ACTIVATE_FORMAT
	}
	return raftlogv1.Kind_KIND_CHANGE_DIRECTORY
}
