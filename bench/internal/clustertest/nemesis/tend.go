package nemesis

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// tend cleans up between faults, as an operator would. It wipes removed nodes, retries failed admin requests, and restarts nodes that
// have exited. A node that exited without a known cause is recorded as a failure.
func (n *Nemesis) tend(ctx context.Context) error {
	for _, node := range n.members() {
		n.id(ctx, node)
	}
	if err := errors.Join(n.sendPendingStates(ctx), n.resume(ctx)); err != nil {
		return err
	}
	state, err := n.state(ctx)
	if err != nil {
		state = nil // the next call tries again
	}
	// A request may have taken effect although it failed, and the directory refuses to change a node that is gone.
	maps.DeleteFunc(n.pendingStates, func(id string, _ clusterv1.NodeState) bool { return gone(stateOf(state, id)) })
	for _, node := range n.members() {
		if id := n.ids[node]; id != "" && state != nil && gone(stateOf(state, id)) {
			if err := errors.Join(node.Process.Kill(), n.repair(node), node.Wipe()); err != nil {
				return err
			}
			delete(n.ids, node)
			n.write(event{Fault: "removed", On: node.Name})
			continue
		}
		if node.Process.Running() || ctx.Err() != nil {
			continue
		}
		if !ofDisk(node.Process.Tail(causeLines)) && !n.left(ctx, node) {
			n.fault("%s exited unexpectedly: %v\n%s", node.Name, node.Process.End(), node.Process.Tail(40))
		}
		n.write(event{Fault: "started again", On: node.Name})
		if err := errors.Join(n.repair(node), node.Start()); err != nil {
			return err
		}
	}
	if len(n.ids) < membersMin && len(n.pendingStates) == 0 { // a replacement was interrupted
		_, _, err := join(ctx, n)
		return err
	}
	return nil
}

func gone(state clusterv1.NodeState) bool {
	return state == clusterv1.NodeState_NODE_STATE_REMOVED || state == clusterv1.NodeState_NODE_STATE_LOST
}

// left reports whether the directory lists a node as removed or lost.
func (n *Nemesis) left(ctx context.Context, node *clustertest.Node) bool {
	id := n.ids[node]
	if id == "" {
		return false
	}
	state, err := n.state(ctx)
	return err == nil && gone(stateOf(state, id))
}

// causeLines is the number of lines at the end of a log that are searched for the cause of an exit.
const causeLines = 60

// ofDisk reports whether a log shows that a disk error made the process exit.
func ofDisk(log string) bool {
	causes := []string{"no space left on device", "read-only file system", "input/output error", "the disk of "}
	return slices.ContainsFunc(causes, func(cause string) bool { return strings.Contains(log, cause) })
}

// exitTimeout is how long to wait for a process that may be about to exit.
const exitTimeout = 500 * time.Millisecond

// settleExit restarts a node if it exits shortly after its disk hung.
func (n *Nemesis) settleExit(node *clustertest.Node) error {
	select {
	case <-node.Process.Exited():
		return node.Start()
	case <-time.After(exitTimeout):
		return nil // if the node exits later, the method tend restarts it
	}
}
