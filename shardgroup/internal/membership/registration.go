package membership

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"go.uber.org/zap"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/dns"
	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/controller"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// Admit records in the directory that a node has started. It uses the local replica of the directory.
func (c *common) Admit(ctx context.Context, request *nodev1.JoinRequest) (*clusterv1.Map, error) {
	g := c.host.Replica(clusterv1.DirectoryGroup)
	if g == nil {
		return nil, fmt.Errorf("group %d: %w", clusterv1.DirectoryGroup, fault.ErrNotHere)
	}
	if err := request.GetNode().CheckRelease(); err != nil {
		return nil, fmt.Errorf("%w: %w", fault.ErrUnwanted, err)
	}
	if _, behind := g.Behind(); behind {
		return nil, fmt.Errorf("%w: the directory group is starting", fault.ErrNotReady)
	}
	if err := c.checkTwin(ctx, request); err != nil {
		return nil, err
	}
	record := proto.CloneOf(request.GetNode())
	record.State, record.JoinedAt, record.StateReason, record.StateSince = 0, 0, "", 0
	_, err := netip.ParseAddr(record.GetIp())
	if err != nil {
		record.Ip = "" // drop an invalid IP here, because the directory stores this field without checking it
	}
	m, err := readDirectory(ctx, g)
	if err == nil {
		err = cluster.Outlived(m, record)
	}
	if err != nil {
		return nil, err
	}
	record.Replaces = replacedBy(m, record)
	change, err := c.registration(ctx, m, record, request.GetProcessId())
	if err != nil {
		return nil, fmt.Errorf("%w: %w", fault.ErrNotReady, err)
	}
	_, _, err = controller.Change(ctx, g, raft.NewRequestID(), change)
	if err != nil && !errors.Is(err, fault.ErrRefused) {
		return nil, err
	}
	m, failure := readDirectory(ctx, g)
	switch {
	case failure != nil:
		return nil, failure
	case err == nil:
		c.cluster.Book.Learn(record)
		for _, start := range change.GetAdmitNode().GetOver() {
			c.log.Info("a node has taken over another node's address; "+
				"if the new node's data directory is empty, the old node's replicas are recreated",
				zap.String("node", record.GetNodeId()), zap.String("address", record.GetApiAddress()), zap.String("replaces", start.GetNodeId()))
		}
		return m, nil
	case refusedForGood(m, record):
		return nil, fmt.Errorf("%w: %w", fault.ErrUnwanted, err)
	default:
		return nil, fmt.Errorf("%w: %w", fault.ErrNotReady, err)
	}
}

// replacedBy returns the nodes that a joining node replaces. Only a node that is new to the cluster can replace another, because nodes
// that return with their data may merely have swapped addresses.
func replacedBy(m *clusterv1.Map, came *clusterv1.Node) (replaced []*clusterv1.ReplacedNode) {
	known := m.Node(came.GetNodeId())
	if known != nil {
		return known.GetReplaces()
	}
	for _, other := range m.Proto().GetNodes() {
		if statemachine.SharedAddress(other, came) != "" && other.GetState() != clusterv1.NodeState_NODE_STATE_REMOVED {
			replaced = append(replaced, &clusterv1.ReplacedNode{NodeId: other.GetNodeId(), Boots: other.GetBoots()})
			// The replaced node may itself have been lost before it had fully replaced its own predecessor.
			replaced = append(replaced, m.Proto().Replaced(other)...)
		}
	}
	return replaced
}

func readDirectory(ctx context.Context, g *raft.Replica) (*clusterv1.Map, error) {
	answer, err := g.Read(ctx, statemachine.ReadMap{})
	if err != nil {
		return nil, err
	}
	return clusterv1.NewMap(answer.(*clusterv1.RangeMap))
}

// registration builds the directory change that records a node's start. It returns an error if the node must wait because another node
// is registered at the same address and may still be running.
func (c *common) registration(
	ctx context.Context, m *clusterv1.Map, came *clusterv1.Node, processID string,
) (*raftlogv1.DirectoryChange, error) {
	var over []*raftlogv1.NodeStart
	admits := m.Proto().GetCluster().Supports(clusterv1.FeatureAddressReuse)
	for _, other := range m.Proto().GetNodes() {
		address := statemachine.SharedAddress(other, came)
		if address == "" || other.GetNodeId() == came.GetNodeId() || other.Gone() {
			continue
		}
		if !admits {
			// The error below advises the operator to run commands, and points these at the address of the directory's leader. After
			// nodes have swapped addresses, other routers cannot find the nodes through the map, but the router in the leader's own
			// process still works.
			at := ""
			if leader := c.cluster.Book.API(c.LeaderNode(clusterv1.DirectoryGroup)); leader != "" {
				at = " -addr " + leader
			}
			return nil, fmt.Errorf("address %[1]s belongs to node %[2]s; to reuse the address once all nodes run this release, "+
				"run: %[4]s%[3]s; if node %[2]s will never come back: %[5]s%[3]s",
				address, other.GetNodeId(), at, shell.Command("upgrade finalize"), shell.Command("replace ? -force", other.GetNodeId()))
		}
		if err := c.checkOver(ctx, other, came, processID); err != nil {
			return nil, fmt.Errorf("address %s belongs to node %s, and %w", address, other.GetNodeId(), err)
		}
		over = append(over, &raftlogv1.NodeStart{NodeId: other.GetNodeId(), Boots: other.GetBoots()})
	}
	change := &raftlogv1.DirectoryChange{Actor: "node " + came.GetNodeId()}
	if admits {
		change.Change = &raftlogv1.DirectoryChange_AdmitNode{AdmitNode: &raftlogv1.AdmitNode{Node: came, Over: over}}
	} else {
		change.Change = &raftlogv1.DirectoryChange_RegisterNode{RegisterNode: &raftlogv1.RegisterNode{Node: came}}
	}
	return change, nil
}

// checkOver returns nil if a joining node may take over an address that is registered for another node. The joining node must respond
// at its own API address. If the two nodes share only the Raft address, checkOver also calls the registered node at its API address,
// and fails if that node still uses the Raft address.
func (c *common) checkOver(ctx context.Context, known, came *clusterv1.Node, processID string) error {
	dns.Default.Expect(came.GetIp(), came.GetApiAddress())
	answer, err := c.helloAt(ctx, came.GetApiAddress())
	switch {
	case err != nil:
		return fmt.Errorf("node %s cannot be reached at %s to verify its address: %s", came.GetNodeId(), came.GetApiAddress(), status.Convert(err).Message())
	case answer.GetNode().GetNodeId() != came.GetNodeId():
		return fmt.Errorf("the address %s reaches node %s instead of node %s: give each node its own address; see -node.advertise-address",
			came.GetApiAddress(), answer.GetNode().GetNodeId(), came.GetNodeId())
	case answer.GetProcessId() != processID:
		return fmt.Errorf("the address %s reaches another process with the same node id %s: if a data directory was copied, stop the copy",
			came.GetApiAddress(), came.GetNodeId())
	case known.GetApiAddress() == came.GetApiAddress():
		return nil
	}
	answer, err = c.helloAt(ctx, known.GetApiAddress())
	if err == nil && answer.GetNode().GetNodeId() == known.GetNodeId() && answer.GetNode().GetRaftAddress() == came.GetRaftAddress() {
		return fmt.Errorf("that node is still running with this address: give each node its own address; see -raft.advertise-address")
	}
	return nil
}

// helloAt asks which node is at an address, with a short timeout.
func (c *common) helloAt(ctx context.Context, address string) (*nodev1.HelloResponse, error) {
	client, err := c.cluster.Stranger(address)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, twinTimeout)
	defer cancel()
	return client.Hello(ctx, &nodev1.HelloRequest{})
}

// refusedForGood reports whether the directory's refusal of a node is permanent. An address conflict is not permanent, because the
// other node may be about to register a new address.
func refusedForGood(m *clusterv1.Map, came *clusterv1.Node) bool {
	return cluster.Outlived(m, came) != nil || !came.WorksWith(m.Proto().GetCluster().FormatOrFirst())
}

// checkTwin refuses a process that runs on a copy of a data directory while the original process still responds at its registered
// address.
func (c *common) checkTwin(ctx context.Context, request *nodev1.JoinRequest) error {
	id := request.GetNode().GetNodeId()
	m := c.cluster.Map()
	if m == nil {
		return nil
	}
	address := m.Node(id).GetApiAddress()
	if address == "" || address == request.GetNode().GetApiAddress() {
		return nil
	}
	answer, err := c.helloAt(ctx, address)
	if err == nil && answer.GetNode().GetNodeId() == id && answer.GetProcessId() != request.GetProcessId() {
		return fmt.Errorf("%w: another process runs as node %s at %s: two processes must not use copies of one data directory; "+
			"stop the one that runs on the copy, and empty its directory",
			fault.ErrUnwanted, id, address)
	}
	return nil
}
