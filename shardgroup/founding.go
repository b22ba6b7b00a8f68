package shardgroup

import (
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// FoundingLayout describes a new cluster of several nodes.
type FoundingLayout struct {
	// ClusterID is the UUID of the new cluster.
	ClusterID string
	// Nodes lists the initial nodes. Each needs a UUID and a Raft address that the others can dial. Every node gets a replica of every group.
	Nodes []*clusterv1.Node
	// Groups and StreamGroups have the same meaning and defaults as in Options.
	Groups, StreamGroups int
	// CreatedAt is the cluster's creation time, in Unix nanoseconds.
	CreatedAt int64
}

// NewFounding returns the first map of a new cluster. Each of its nodes must get this map, unchanged, in Options.Founding.
func NewFounding(layout FoundingLayout) (*clusterv1.RangeMap, error) {
	if len(layout.Nodes) == 0 {
		return nil, errors.New("cannot create a cluster without nodes")
	}
	o := Options{Groups: layout.Groups, StreamGroups: layout.StreamGroups}.withDefaults()
	// A node's description of itself has no State yet, so fill in the default.
	var nodes []*clusterv1.Node
	for _, node := range layout.Nodes {
		node = proto.CloneOf(node)
		node.State = node.StateOrUp()
		nodes = append(nodes, node)
	}
	m, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{
		ClusterID: layout.ClusterID, Node: nodes[0], Peers: nodes[1:],
		Groups: o.Groups, StreamGroups: o.StreamGroups, CreatedAt: layout.CreatedAt,
	})
	if err != nil {
		return nil, err
	}
	return m, cluster.CheckFounding(m, layout.Nodes[0].GetNodeId())
}

// founding returns the identity of a new data directory, which depends on whether the node bootstraps a cluster or waits for one.
func (o Options) founding() cluster.Identity {
	switch {
	case o.Founding != nil:
		return cluster.FoundedWith(o.Founding, o.NodeID)
	case o.Found:
		return cluster.FoundedAlone()
	default:
		return cluster.Waiting()
	}
}

// checkFounded refuses to bootstrap a cluster in a data directory that belongs to another node or cluster.
func (o Options) checkFounded(id cluster.Identity) error {
	if o.Founding == nil {
		return nil
	}
	if want := o.founding(); id.ClusterID != want.ClusterID || id.NodeID != want.NodeID {
		return fmt.Errorf("%w %s: it belongs to node %s of cluster %s, but this process is configured as node %s of a new cluster %s: "+
			"start with an empty directory",
			fault.ErrDataDir, o.DataDir, id.NodeID, id.ClusterID, want.NodeID, want.ClusterID)
	}
	return nil
}

// founds returns a function that builds the first map, or nil if the node does not bootstrap a cluster.
func (n *Node) founds(id cluster.Identity) func() (*clusterv1.RangeMap, error) {
	switch {
	case n.options.Founding != nil:
		return func() (*clusterv1.RangeMap, error) { return n.options.Founding, nil }
	case id.Origin() == cluster.Alone:
		return n.aloneMap
	}
	return nil
}

// aloneMap builds the first map of a single-node cluster.
func (n *Node) aloneMap() (*clusterv1.RangeMap, error) {
	m, err := clusterv1.NewRangeMap(clusterv1.InitialLayout{
		ClusterID: n.cluster.ClusterID(),
		Node: &clusterv1.Node{
			NodeId: n.cluster.ID(), RaftAddress: n.options.RaftAddress, ApiAddress: n.options.APIAddress, Zone: n.options.Zone,
			State: clusterv1.NodeState_NODE_STATE_UP, MinFormat: clusterv1.MinFormat, MaxFormat: clusterv1.MaxFormat,
		},
		Groups: n.options.Groups, StreamGroups: n.options.StreamGroups, CreatedAt: time.Now().UnixNano(),
	})
	if err == nil && n.options.StreamGroupsChosen {
		m.GetCluster().ChooseStreamGroups(n.options.StreamGroups)
	}
	return m, err
}
