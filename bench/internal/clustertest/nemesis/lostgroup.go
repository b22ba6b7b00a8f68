package nemesis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// noticeTime is how long routers may take to notice a lost group, and workers to get rid of its results.
const noticeTime = 20 * time.Second

func needsJudge(n *Nemesis) error {
	if n.options.JudgeOutage == nil {
		return errors.New("nothing judges the outage")
	}
	return nil
}

// loseGroup kills a majority of one group's voters, and checks that the other groups go on.
func loseGroup(ctx context.Context, n *Nemesis) (string, func() error, error) {
	state, err := n.state(ctx)
	if err != nil {
		return "", nil, err
	}
	if len(n.ids) <= 3 {
		return "", nil, nothing("all groups are on the same nodes")
	}
	groups := state.GetMap().GetGroups()
	group := groups[n.random.IntN(len(groups))]
	var hit, left []*clustertest.Node
	for _, node := range n.some(len(n.ids)) {
		votes := group.ReplicaOn(n.id(ctx, node)).GetRole() == clusterv1.ReplicaRole_REPLICA_ROLE_VOTER
		if votes && 2*len(hit) <= len(group.Voters()) {
			hit = append(hit, node)
		} else {
			left = append(left, node)
		}
	}
	on := fmt.Sprintf("group %d: %s", group.GetGroupId(), names(hit))
	undo := func() error { return each(hit, start) }
	if err := each(hit, kill); err != nil || !retry.Pause(ctx, noticeTime) {
		return on, undo, err
	}
	if err := n.options.JudgeOutage(ctx, n.servedRanges(ctx, left)); err != nil && ctx.Err() == nil {
		n.fault("without a majority of %s: %v", on, err)
	}
	return on, undo, nil
}

// servedRanges returns the ranges of the groups that the given nodes lead. It leaves out groups that take part in a
// move, because a moving range also needs the other group and the directory.
func (n *Nemesis) servedRanges(ctx context.Context, nodes []*clustertest.Node) (ranges []*clusterv1.Range) {
	ctx, cancel := context.WithTimeout(ctx, operateTimeout)
	defer cancel()
	for _, node := range nodes {
		client, err := n.cluster.NodeClient(node)
		if err != nil {
			continue
		}
		status, _ := client.GroupStatus(ctx, &nodev1.GroupStatusRequest{}) // A node that does not respond serves nothing.
		for _, r := range status.GetReplicas() {
			if r.GetReplicaId() != 0 && r.GetLeaderReplicaId() == r.GetReplicaId() && len(r.GetMoves()) == 0 {
				ranges = append(ranges, r.GetRanges()...)
			}
		}
	}
	return ranges
}
