package nemesis

import (
	"context"
	"errors"
	"fmt"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// capacityPeriod is the interval at which the groups' assumed capacity (the setting group-adds) switches between low and high.
const capacityPeriod = 30 * time.Second

// rebalancing turns automatic rebalancing on or off. A constant load would give the cluster no reason to rebalance, so this function
// varies the groups' assumed capacity instead. At the low capacity the cluster spreads the streams over more groups, and at the high
// capacity it gathers them again. If the request to change the settings fails, the next call repeats it.
func (n *Nemesis) rebalancing(ctx context.Context, on bool) error {
	if !n.options.Rebalance {
		return nil
	}
	settings := &clusterv1.Settings{}
	if on {
		settings = &clusterv1.Settings{
			Rebalance: clusterv1.RebalanceMode_REBALANCE_MODE_AUTO, RebalanceAfter: int64(time.Second),
			GroupAdds: []uint32{5, 1000}[time.Since(n.begun)/capacityPeriod%2],
		}
	}
	if n.options.Scale {
		settings.DirectoryReplicas = membersMin // with five directory replicas, the cluster refuses to shrink to three nodes
	}
	if on && n.options.Backups != "" {
		settings.BackupTo, settings.BackupEvery, settings.CompareEvery = n.options.Backups, int64(3*time.Second), int64(2*time.Second)
	}
	state, err := n.state(ctx)
	if err == nil && state.GetMap().GetCluster().GetSettings().GetGroupAdds() != settings.GetGroupAdds() {
		err = n.operate(ctx, &nodev1.OperateRequest{Action: &nodev1.OperateRequest_ChangeSettings{ChangeSettings: &raftlogv1.ChangeSettings{Settings: settings}}})
		n.write(event{Fault: "settings", On: settings.String(), Result: fmt.Sprint(err)})
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.counts["rebalances"] = max(n.counts["rebalances"], int(state.GetRebalance().GetRebalance().GetId()))
	if _, ok := errors.AsType[*noEffectError](err); ok {
		return nil
	}
	return err
}
