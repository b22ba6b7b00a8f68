package clusterv1

import (
	"maps"
	"slices"
)

const (
	// replicasPerNode is the target number of data replicas on a node. It is high enough that replicas can be spread evenly over the
	// nodes, and low enough that each group gets enough commands to batch many into one Raft entry.
	replicasPerNode  = 4
	maxGroupsByNodes = 1024
)

// Capacity is the recommended number of groups for a set of nodes.
type Capacity struct {
	// Nodes is the number of nodes that are UP or DRAINING.
	Nodes int
	// Groups is the number of data groups that gives each node about four replicas.
	Groups int
	// StreamGroups is how many groups can own streams before a node needs replicas of two such groups. Most clusters need fewer.
	StreamGroups int
	// SmallZones lists the zones whose small number of nodes keeps StreamGroups lower than it could otherwise be.
	SmallZones []string
}

// Stays reports whether the node is UP or DRAINING, so that it keeps its replicas.
func (n *Node) Stays() bool {
	return n.StateOrUp() == NodeState_NODE_STATE_UP || n.StateOrUp() == NodeState_NODE_STATE_DRAINING
}

// CapacityOf returns the capacity of the nodes for groups with the given replication factor. It uses each node's state in the map, not
// its liveness, so a temporary outage changes nothing.
func CapacityOf(nodes []*Node, replicationFactor int) Capacity {
	var capacity Capacity
	var sizes []int
	zones := map[string]int{}
	for _, node := range nodes {
		if !node.Stays() {
			continue
		}
		capacity.Nodes++
		if node.GetZone() == "" {
			sizes = append(sizes, 1) // placement treats a node without a zone as a zone of its own
		} else {
			zones[node.GetZone()]++
		}
	}
	if capacity.Nodes == 0 {
		return Capacity{Groups: 1, StreamGroups: 1}
	}
	spread := newZoneSpread(slices.AppendSeq(sizes, maps.Values(zones)), min(max(replicationFactor, 1), capacity.Nodes))
	capacity.Groups = spread.groups(replicasPerNode, maxGroupsByNodes)
	capacity.StreamGroups = spread.groups(1, maxGroupsByNodes)
	possible := capacity.Nodes / spread.replicas
	for _, zone := range slices.Sorted(maps.Keys(zones)) {
		if capacity.StreamGroups < possible && zones[zone] < possible*max(1, spread.perZone-1) {
			capacity.SmallZones = append(capacity.SmallZones, zone)
		}
	}
	return capacity
}

// zoneSpread describes the most even spread of one group's replicas over zones.
type zoneSpread struct {
	// sizes holds the number of nodes of each zone.
	sizes    []int
	replicas int
	// perZone is the largest number of the group's replicas in one zone. Every other zone has that many replicas or one fewer, if it
	// has enough nodes.
	perZone int
}

// newZoneSpread requires at least as many nodes as replicas.
func newZoneSpread(sizes []int, replicas int) zoneSpread {
	spread := zoneSpread{sizes: sizes, replicas: replicas}
	for placed := 0; placed < replicas; {
		spread.perZone++
		for _, size := range sizes {
			if size >= spread.perZone {
				placed++
			}
		}
	}
	return spread
}

// groups returns how many groups can be placed on the nodes if each node holds at most perNode replicas. The result is capped at the
// given limit.
func (s zoneSpread) groups(perNode, limit int) int {
	count := 1
	for count < limit && s.fit(count+1, perNode) {
		count++
	}
	return count
}

func (s zoneSpread) fit(groups, perNode int) bool {
	room := 0
	for _, size := range s.sizes {
		if groups*min(size, s.perZone-1) > perNode*size {
			return false
		}
		room += min(perNode*size, groups*min(size, s.perZone))
	}
	return room >= groups*s.replicas
}
