package nemesis

import (
	"context"
	"strings"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

const (
	// readyTimeout is how long a restarted node may take to become ready while all other nodes are healthy.
	readyTimeout = 30 * second
	// readyRounds bounds how often that time starts again for a node that waits for a repair.
	readyRounds = 10
)

// awaitReady returns an error if a member does not become ready in time. A replacement node rightly waits for the repair
// of the old node's replicas, and a new leader of the directory starts no repair for 10 s. On a starved machine no leader
// may last that long. So such a node fails only after a further readyTimeout in which the directory has no election.
func (n *Nemesis) awaitReady(ctx context.Context, node *clustertest.Node) error {
	term := uint64(0)
	for round := 1; ; round++ {
		ready, cancel := context.WithTimeout(ctx, readyTimeout)
		err := node.Process.AwaitReady(ready)
		cancel()
		if err == nil || ctx.Err() != nil || n.left(ctx, node) {
			return nil
		}
		before := term
		term = n.directoryTerm(ctx)
		stable := term != 0 && term == before
		if stable || round == readyRounds || !strings.Contains(err.Error(), "has not been recreated yet") {
			return err
		}
	}
}

// directoryTerm returns the directory's highest reported Raft term, or 0 if the cluster does not respond.
func (n *Nemesis) directoryTerm(ctx context.Context) (term uint64) {
	state, _ := n.state(ctx)
	for _, node := range state.GetNodes() {
		for _, replica := range node.GetReport().GetReplicas() {
			if replica.GetGroupId() == clusterv1.DirectoryGroup {
				term = max(term, replica.GetTerm())
			}
		}
	}
	return term
}
