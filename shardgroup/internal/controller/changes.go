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

// Change proposes a change of the cluster's records through the local
// replica. It reports false if nothing had to change.
func Change(ctx context.Context, directory *raft.Replica, requestID []byte, change *raftlogv1.DirectoryChange) (*raftlogv1.DirectoryOutcome, bool, error) {
	outcome := &raftlogv1.DirectoryOutcome{}
	result, err := groups.Propose(ctx, directory, groups.Command{Kind: kindOf(change), RequestID: requestID, Payload: change, Outcome: outcome})
	switch {
	case err == nil:
		return outcome, result.GetStatus() == raftlogv1.Result_STATUS_OK, nil
	case result == nil, result.GetStatus() == raftlogv1.Result_STATUS_INVALID:
		return nil, false, err
	default: // operators read this, so it leaves the status out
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
