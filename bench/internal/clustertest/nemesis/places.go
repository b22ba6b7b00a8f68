package nemesis

import (
	"context"
	"errors"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// changePlaces restarts two or more members with each other's addresses, as a pod scheduler may do.
func changePlaces(_ context.Context, n *Nemesis) (string, func() error, error) {
	hit := n.some(2 + n.random.IntN(len(n.ids)-1))
	if err := each(hit, kill); err != nil {
		return names(hit), nil, err
	}
	for i, node := range hit[1:] {
		if err := hit[i].Swap(node); err != nil {
			return names(hit), nil, err
		}
		n.ids[hit[i]], n.ids[node] = n.ids[node], n.ids[hit[i]]
	}
	return names(hit), func() error { return each(hit, start) }, nil
}

// emptyDisk destroys a node's disk, and starts an empty node at the same addresses. The old node is marked as lost only afterwards.
func emptyDisk(ctx context.Context, n *Nemesis) (string, func() error, error) {
	node, id, err := n.expendable(ctx)
	if err != nil {
		return "", nil, err
	}
	n.pendingStates[id] = clusterv1.NodeState_NODE_STATE_LOST
	n.ids[node] = ""
	return node.Name, func() error { return errors.Join(node.Start(), n.sendPendingStates(ctx)) }, errors.Join(kill(node), node.Wipe())
}
