package backup

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// replicaName names the replica of a group on a node.
type replicaName struct {
	group uint64
	node  string
}

// unreadableReplica is one whose state a backup could not read.
type unreadableReplica struct {
	// The entry that its state stood at.
	applied uint64
	err     error
}

// readFailed describes a failed read of a pinned state. Nodes of all releases answer INTERNAL if their store has failed:
// the next attempt then reads another replica.
func (w *writer) readFailed(state *nodev1.PinnedGroup, err error) error {
	var failed *nodeError
	if errors.As(err, &failed) && status.Code(failed) == codes.Internal {
		w.avoid(state, err)
	}
	return fmt.Errorf("%w: group %d: %w", errAgain, state.GetGroupId(), err)
}

// avoid keeps later attempts from a replica.
func (w *writer) avoid(state *nodev1.PinnedGroup, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.unreadable == nil {
		w.unreadable = map[replicaName]unreadableReplica{}
	}
	w.unreadable[replicaName{state.GetGroupId(), state.GetNodeId()}] = unreadableReplica{state.GetApplied(), err}
	if w.Unreadable != nil {
		w.Unreadable(state.GetGroupId(), err)
	}
}

// checkLoss requires Force to do without an unreadable replica of a lost group, unless another replica is as far.
func (w *writer) checkLoss(cut *Cut) error {
	for _, state := range cut.unpinned {
		if id := state.GetGroupId(); cut.States[id] == nil && id != clusterv1.DirectoryGroup {
			w.avoid(state, fmt.Errorf("node %s: %s", state.GetNodeId(), state.GetError()))
		}
	}
	for name, replica := range w.unreadable {
		best := cut.States[name.group]
		if !w.Force && slices.Contains(cut.Lost, name.group) && (best == nil || best.GetApplied() < replica.applied) {
			return fmt.Errorf("the furthest replica of group %d cannot be read: %w; do without it with -force", name.group, replica.err)
		}
	}
	return nil
}
