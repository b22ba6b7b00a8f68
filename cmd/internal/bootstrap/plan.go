package bootstrap

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// greeted is a node that has responded to Hello.
type greeted struct {
	// address is the node's address as the caller gave it.
	address string
	hello   *nodev1.HelloResponse
}

func (g greeted) id() string { return g.hello.GetNode().GetNodeId() }

// Plan says how to create a cluster from the given nodes.
type Plan struct {
	ClusterID string
	// Layout is the cluster's first map. It is nil if the cluster is already complete.
	Layout *clusterv1.RangeMap
	// rest lists the nodes that are not members yet.
	rest []greeted
	// again is true if the plan resumes an earlier attempt.
	again bool
}

// planFounding decides whether to create a new cluster, resume an interrupted creation, or do nothing. It returns an error if the
// request would harm an existing cluster.
func planFounding(nodes []greeted, fresh func([]*clusterv1.Node) (*clusterv1.RangeMap, error)) (Plan, error) {
	if err := checkNodes(nodes); err != nil {
		return Plan{}, err
	}
	var rest, members []greeted
	for _, node := range nodes {
		if node.hello.GetClusterId() == "" {
			rest = append(rest, node)
		} else {
			members = append(members, node)
		}
	}
	if len(members) == 0 {
		records := make([]*clusterv1.Node, len(nodes))
		for i, node := range nodes {
			records[i] = node.hello.GetNode()
		}
		layout, err := fresh(records)
		return Plan{ClusterID: layout.GetCluster().GetClusterId(), Layout: layout, rest: rest}, err
	}
	cluster := members[0].hello.GetClusterId()
	for _, node := range members[1:] {
		if other := node.hello.GetClusterId(); other != cluster {
			return Plan{}, fmt.Errorf("the nodes belong to different clusters, nothing was changed: %s is in %s, %s is in %s", members[0].address,
				cluster, node.address, other)
		}
	}
	layout := begun(members)
	if err := checkBegun(cluster, layout, nodes, rest); err != nil {
		return Plan{}, &existsError{cluster, err}
	}
	return Plan{ClusterID: cluster, Layout: layout, rest: rest, again: true}, nil
}

// CheckBackup fails if the nodes belong to a cluster that was not created for a backup.
// The id is "" for an empty cluster.
func (p Plan) CheckBackup(id string) error {
	switch r := p.Layout.GetCluster().GetRestoration(); {
	case r.GetBackupId() == id, id == "" && len(p.rest) == 0:
		return nil
	case r == nil:
		return fmt.Errorf("these nodes already belong to cluster %s, but a backup is restored only into a new cluster: "+
			"start nodes with empty data directories", p.ClusterID)
	default:
		return fmt.Errorf("cluster %s was created for another backup: resume with -restore %s/%s, "+
			"or start nodes with empty data directories", p.ClusterID, r.GetPlace(), r.GetBackupId())
	}
}

// existsError means that a cluster already exists, and that it was created from a different set of nodes than the given one.
type existsError struct {
	clusterID string
	error
}

// begun returns the range map with which the given nodes' cluster was created, or nil if none of them reports it.
func begun(members []greeted) *clusterv1.RangeMap {
	for _, node := range members {
		if layout := node.hello.GetFounding(); layout.GetCluster().GetClusterId() == node.hello.GetClusterId() {
			return layout
		}
	}
	return nil
}

// checkBegun checks that the given nodes are exactly the cluster's initial nodes. If the initial layout is unknown (nil), it compares
// them with the cluster's current nodes instead.
func checkBegun(cluster string, layout *clusterv1.RangeMap, nodes, rest []greeted) error {
	known, what := layout.GetNodes(), "was created with"
	if layout == nil {
		known, what = knownNodes(nodes), "has"
	}
	for _, node := range nodes {
		if slices.ContainsFunc(known, func(n *clusterv1.Node) bool { return n.GetNodeId() == node.id() }) {
			continue
		}
		for _, n := range known {
			if n.GetApiAddress() == node.hello.GetNode().GetApiAddress() && node.hello.GetClusterId() == "" {
				return fmt.Errorf("%s is node %s now, but cluster %s %s node %s at that address: the node's data directory was lost or replaced; "+
					"start the node with the original directory, or let it join as a new node with -join",
					node.address, node.id(), cluster, what, n.GetNodeId())
			}
		}
		if node.hello.GetClusterId() == "" {
			return fmt.Errorf("cluster %s exists, and %s is not one of the nodes that the cluster %s: start that node with -join instead, "+
				"so that it joins automatically", cluster, node.address, what)
		}
		return fmt.Errorf("cluster %s exists, and %s joined it later: there is nothing to create", cluster, node.address)
	}
	if layout == nil && len(rest) == 0 && len(nodes) < len(known) {
		return fmt.Errorf("cluster %s exists, and %s belongs to it: there is nothing to create", cluster, nodes[0].address)
	}
	var missing []string
	for _, n := range known {
		if !slices.ContainsFunc(nodes, func(g greeted) bool { return g.id() == n.GetNodeId() }) {
			missing = append(missing, n.GetApiAddress())
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("cluster %s exists and %s more nodes than were given: %s; "+
			"to finish creating the cluster, name all of its nodes and no others", cluster, what, strings.Join(missing, ", "))
	}
	if layout == nil && len(rest) > 0 {
		return fmt.Errorf("cluster %s exists: start %s with -join instead, so that it joins automatically", cluster, rest[0].address)
	}
	return nil
}

// knownNodes merges the node records that the cluster's members report. It skips records of lost and removed nodes.
func knownNodes(nodes []greeted) []*clusterv1.Node {
	youngest := map[string]*clusterv1.Node{}
	for _, node := range nodes {
		if node.hello.GetClusterId() == "" {
			continue
		}
		for _, record := range append(node.hello.GetNodes(), node.hello.GetNode()) {
			if !record.Gone() {
				youngest[record.GetNodeId()] = clusterv1.Newer(youngest[record.GetNodeId()], record)
			}
		}
	}
	return slices.SortedFunc(maps.Values(youngest), func(a, b *clusterv1.Node) int { return cmp.Compare(a.GetNodeId(), b.GetNodeId()) })
}

// checkNodes checks that the nodes are distinct, compatible, and advertise addresses that the others can dial.
func checkNodes(nodes []greeted) error {
	ids, apis, rafts := map[string]string{}, map[string]string{}, map[string]string{}
	for _, node := range nodes {
		record := node.hello.GetNode()
		if record.GetNodeId() == "" || record.GetRaftAddress() == "" || record.GetApiAddress() == "" {
			return fmt.Errorf("%s did not report its id and addresses, so it is not a node that runs this release", node.address)
		}
		if !record.WorksWith(clusterv1.FirstFormat) {
			return fmt.Errorf("%s runs release %s, which cannot be part of a cluster that this release creates: install the same release everywhere",
				node.address, record.GetVersion())
		}
		if before, twice := ids[record.GetNodeId()]; twice {
			return fmt.Errorf("%s and %s are the same node %s: each node needs a data directory of its own, not a copy of another node's", before,
				node.address, record.GetNodeId())
		}
		if before, twice := rafts[record.GetRaftAddress()]; twice {
			return fmt.Errorf("%s and %s both advertise the Raft address %s: start each with a -raft.address of its own that the others can dial",
				before, node.address, record.GetRaftAddress())
		}
		if before, twice := apis[record.GetApiAddress()]; twice {
			return fmt.Errorf("%s and %s both advertise the address %s: start each with a -node.address of its own that the others can dial", before,
				node.address, record.GetApiAddress())
		}
		ids[record.GetNodeId()], rafts[record.GetRaftAddress()], apis[record.GetApiAddress()] = node.address, node.address, node.address
		if len(nodes) > 1 && !signpost.OnLoopback(node.address) && (signpost.OnLoopback(record.GetApiAddress()) || signpost.OnLoopback(record.GetRaftAddress())) {
			return fmt.Errorf("%s advertises %s and %s, but other machines cannot dial a loopback address: "+
				"start it with -node.address and -raft.address that the others can dial", node.address, record.GetApiAddress(), record.GetRaftAddress())
		}
	}
	return nil
}

// layoutCluster builds the map of a new cluster. The directory has a replica on every node. Each data group has replicationFactor
// replicas, if there are enough nodes. Groups are spread evenly over nodes, and a group's replicas over zones.
func layoutCluster(layout clusterv1.InitialLayout, replicationFactor int) (*clusterv1.RangeMap, error) {
	m, err := clusterv1.NewRangeMap(layout)
	if err != nil {
		return nil, err
	}
	if replicationFactor != m.GetCluster().GetSettings().ReplicationFactorOrDefault() {
		m.Cluster.Settings = cmp.Or(m.Cluster.Settings, &clusterv1.Settings{})
		m.Cluster.Settings.ReplicationFactor = uint32(replicationFactor)
	}
	load := map[string]int{}
	for i, group := range m.GetGroups() {
		if group.GetGroupId() == clusterv1.DirectoryGroup {
			continue
		}
		chosen := spread(m.GetNodes(), min(replicationFactor, len(m.GetNodes())), i, load)
		other := func(r *clusterv1.Replica) bool { return !slices.Contains(chosen, r.GetNodeId()) }
		group.Replicas = slices.DeleteFunc(group.GetReplicas(), other)
		group.Founders = slices.DeleteFunc(group.GetFounders(), other)
	}
	return m, clusterv1.CheckDirectory(m)
}

// spread chooses the nodes for one group. It prefers zones with the fewest replicas of this group, then nodes with the fewest
// groups so far. Ties are broken round-robin.
func spread(nodes []*clusterv1.Node, count, turn int, load map[string]int) []string {
	var chosen []string
	zones := map[string]int{}
	for range count {
		var best *clusterv1.Node
		for i := range nodes {
			node := nodes[(turn+i)%len(nodes)]
			if slices.Contains(chosen, node.GetNodeId()) {
				continue
			}
			if best == nil || zones[node.GetZone()] < zones[best.GetZone()] ||
				zones[node.GetZone()] == zones[best.GetZone()] && load[node.GetNodeId()] < load[best.GetNodeId()] {
				best = node
			}
		}
		chosen = append(chosen, best.GetNodeId())
		zones[best.GetZone()]++
		load[best.GetNodeId()]++
	}
	return chosen
}
