package findings

import (
	"fmt"
	"strings"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// OperationState returns an operation's state in words. The directory records a move as failed also if it was ended on
// purpose, so only the error tells those apart.
func OperationState(o *clusterv1.Operation) string {
	failed := o.GetState() == clusterv1.Operation_STATE_FAILED
	switch {
	case o.GetPaused() && o.GetState() == clusterv1.Operation_STATE_RUNNING:
		return "paused"
	case failed && o.GetError() == fmt.Sprintf("rebalance %d was stopped", o.Rebalance()):
		return "stopped"
	case failed && strings.HasPrefix(o.GetError(), "cancelled"):
		return "cancelled"
	}
	return strings.ReplaceAll(strings.ToLower(strings.TrimPrefix(o.GetState().String(), "STATE_")), "_", " ")
}

// MovesMade returns a rebalance's progress, as a number and in words. The text is empty if the leader reports none: before
// there is a plan, and once the rebalance is done, when its outcome has the count.
func MovesMade(status *nodev1.RebalanceStatus) (made int, text string) {
	for _, stage := range status.GetStages() {
		if stage == nodev1.RebalanceStatus_STAGE_DONE {
			made++
		}
	}
	if len(status.GetStages()) == 0 {
		return 0, ""
	}
	return made, fmt.Sprintf("%d of %d moves made", made, len(status.GetStages()))
}
