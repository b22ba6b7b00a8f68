package doctor

import (
	"fmt"

	"github.com/skerrydb/skerry/internal/findingcode"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// ZoneMajority explains why some groups must have most of their voters in one zone, whatever the placement. It returns "" if that can be
// avoided, or if all nodes are in one zone. It ignores nodes that are leaving the cluster, and the node whose id is in the parameter leaving.
func ZoneMajority(nodes []*clusterv1.Node, settings *clusterv1.Settings, leaving string) string {
	zones, fullest, staying := map[string]int{}, "", 0
	for _, n := range nodes {
		if n.Gone() || n.GetState() == clusterv1.NodeState_NODE_STATE_DECOMMISSIONING || n.GetNodeId() == leaving {
			continue
		}
		staying++
		zones[n.GetZone()]++
		if zones[n.GetZone()] > zones[fullest] {
			fullest = n.GetZone()
		}
	}
	for i, factor := range []int{settings.ReplicationFactorOrDefault(), settings.DirectoryReplicasOrDefault()} {
		voters := min(factor, staying-1+staying%2) // A group never grows to an even number of voters.
		room := 0
		for _, size := range zones {
			room += min(size, voters/2)
		}
		if len(zones) > 1 && voters >= 3 && room < voters {
			return fmt.Sprintf("%s most of its %d voters in one zone: zone %q has %d of the %d nodes, and there are %d zones",
				[]string{"each data group has", "the directory group has"}[i], voters, fullest, zones[fullest], staying, len(zones))
		}
	}
	return ""
}

func (d *diagnosis) zones() {
	if cause := ZoneMajority(d.picture.Map.GetNodes(), d.picture.Map.GetCluster().GetSettings(), ""); cause != "" {
		d.find(warning, findingcode.ZoneMajority, "cluster", cause, "a group loses its quorum if that zone fails",
			"add nodes, so that there are at least three zones of similar size")
	}
}
