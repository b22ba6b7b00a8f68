package nemesis

import (
	"context"
	"errors"
	"fmt"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// scaleTimeout is how long the cluster may take to grow or to shrink. After that, scaling reverses even if it is not complete.
const scaleTimeout = 2 * time.Minute

// scaling is the state of Options.Scale.
type scaling struct {
	shrinking bool
	since     time.Time
}

// scale alternates between growing the cluster until no spare node is left, and shrinking it to three nodes. It switches between the
// two once the cluster has adapted its number of groups to its number of nodes.
func (n *Nemesis) scale(ctx context.Context) error {
	if !n.options.Scale {
		return nil
	}
	state, err := n.state(ctx)
	if err != nil {
		return nil // the next call tries again
	}
	reached := fitted(state, n.scaling.shrinking, len(n.cluster.Nodes))
	if reached || time.Since(n.scaling.since) > scaleTimeout {
		name := "scaled out"
		if n.scaling.shrinking {
			name = "scaled in"
		}
		if !reached {
			name += ", not in time"
		}
		n.mu.Lock()
		n.counts[name]++
		n.mu.Unlock()
		n.write(event{Fault: name, On: fmt.Sprintf("%d data groups", len(state.GetMap().GetGroups())-1)})
		n.scaling = scaling{shrinking: !n.scaling.shrinking, since: time.Now()}
	}
	step := join
	if n.scaling.shrinking {
		step = decommission
	}
	for range n.cluster.Nodes {
		on, _, err := step(ctx, n)
		if _, ok := errors.AsType[*noEffectError](err); ok {
			return nil
		}
		if err != nil {
			return err
		}
		n.write(event{Fault: "scaling", On: on})
	}
	return nil
}

// fitted reports whether scaling is complete. When shrinking, the cluster must have its minimum number of nodes, and all groups that a
// rebalance created must be gone. When growing, it must have its maximum number of nodes and enough groups for them.
func fitted(state *nodev1.ClusterStateResponse, shrinking bool, places int) bool {
	capacity := clusterv1.CapacityOf(state.GetMap().GetNodes(), membersMin)
	groups, created := state.GetMap().GetGroups(), 0
	for _, g := range groups {
		if g.CreatedByRebalance() {
			created++
		}
	}
	if state.GetRebalance().GetRebalance().Open() {
		return false
	}
	if shrinking {
		return capacity.Nodes <= membersMin && created == 0
	}
	return capacity.Nodes >= places && len(groups)-1 >= capacity.Groups
}
