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

type replicaName struct {
	group uint64
	node  string
}

// unreadableReplica describes a replica whose state a backup could not read.
type unreadableReplica struct {
	// applied is the index of the last Raft entry that the replica had applied.
	applied uint64
	err     error
}

// readFailed wraps the error from reading a pinned state. Nodes of all releases return INTERNAL if their store has failed; in that
// case the next attempt reads another replica.
func (w *writer) readFailed(state *nodev1.PinnedGroup, err error) error {
	if failed, ok := errors.AsType[*nodeError](err); ok && status.Code(failed) == codes.Internal {
		w.avoid(state, err)
	}
	return fmt.Errorf("%w: group %d: %w", errRetryable, state.GetGroupId(), err)
}

// avoid makes later attempts skip a replica.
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

// checkLoss returns an error if the most advanced replica of a lost group is unreadable, and no readable replica is as advanced.
// The option Force suppresses the error.
func (w *writer) checkLoss(cut *Cut) error {
	for _, state := range cut.unpinned {
		if id := state.GetGroupId(); cut.States[id] == nil && id != clusterv1.DirectoryGroup {
			w.avoid(state, fmt.Errorf("node %s: %s", state.GetNodeId(), state.GetError()))
		}
	}
	for name, replica := range w.unreadable {
		best := cut.States[name.group]
		if !w.Force && slices.Contains(cut.Lost, name.group) && (best == nil || best.GetApplied() < replica.applied) {
			return fmt.Errorf("the most advanced replica of group %d cannot be read: %w; use -force to continue without it", name.group, replica.err)
		}
	}
	return nil
}
