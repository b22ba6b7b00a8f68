package controller

import (
	"fmt"
	"slices"
	"strings"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// namesKnown refuses to activate data format 2 while routers of older releases are still calling, because that format would reject their calls.
func (o *operating) namesKnown(format uint32) error {
	if o.request.GetForce() || !clusterv1.FeatureNamedCalls.In(format) || o.picture.Map.GetCluster().Supports(clusterv1.FeatureNamedCalls) {
		return nil
	}
	var hosts []string
	for _, node := range o.picture.Map.GetNodes() {
		view := o.picture.Nodes[node.GetNodeId()]
		if o.picture.Now.Sub(view.LastHeard) <= cluster.NamelessPatience { // ignore old reports, because a dead node's last report is kept
			hosts = append(hosts, view.Report.GetNamelessCallers()...)
		}
	}
	if len(hosts) == 0 {
		return nil
	}
	slices.Sort(hosts)
	return fmt.Errorf("%w: routers of an older release are still sending requests, from %s: upgrade or stop them first; "+
		"a router stays on this list for %s after its upgrade (use -force to skip this check)",
		fault.ErrUnwise, strings.Join(slices.Compact(hosts), ", "), cluster.NamelessPatience)
}
