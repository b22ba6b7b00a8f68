package simcluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/skerrydb/skerry/internal/harness/simnet"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/shardgroup"
)

const nodesMin, nodesMax = 3, 7

// cluster is a set of nodes, with a router and the clients of that router.
type cluster struct {
	*simulation
	network    *simnet.Network
	router     *machine
	conn       *grpc.ClientConn
	index      metastorev1.IndexServiceClient
	query      metastorev1.MetadataQueryServiceClient
	tenants    metastorev1.TenantServiceClient
	compaction metastorev1.CompactionServiceClient
	admin      adminv1.AdminServiceClient
	// playsPyroscope is set if the cluster stands in for Pyroscope's metastore.
	playsPyroscope bool
	// nodes is copied on write. Only one operation at a time changes it; see the subject machines.
	nodes atomic.Pointer[[]*machine]
}

// dial returns a client connection. Injected partitions never affect it.
func (s *simulation) dial(address string, interceptors ...grpc.UnaryClientInterceptor) (*grpc.ClientConn, error) {
	return dialFrom(s.clients, address, append(slices.Clip(interceptors), s.calls.Intercept)...)
}

func dialFrom(host *simnet.Host, address string, interceptors ...grpc.UnaryClientInterceptor) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address, grpc.WithContextDialer(host.Dial), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.ForceCodecV2(wirecodec.Codec{})), grpc.WithChainUnaryInterceptor(interceptors...),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Config{BaseDelay: time.Second, MaxDelay: time.Second}, MinConnectTimeout: time.Second}))
}

// newCluster returns a cluster of machines with empty disks. None of them runs yet.
func (s *simulation) newCluster(nodes int) (*cluster, error) { return s.newClusterIn(s.network, nodes) }

func (s *simulation) newClusterIn(network *simnet.Network, nodes int) (*cluster, error) {
	c := &cluster{simulation: s, network: network}
	c.nodes.Store(new([]*machine))
	c.router = c.newMachine()
	for range nodes {
		c.addNode()
	}
	clients := s.clients
	if network != s.network {
		clients = network.Host(clientsHost)
		context.AfterFunc(s.life, clients.Close)
	}
	conn, err := dialFrom(clients, c.router.address, s.calls.Intercept)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(s.life, func() { _ = conn.Close() })
	c.conn, c.admin = conn, adminv1.NewAdminServiceClient(conn)
	c.index, c.query = metastorev1.NewIndexServiceClient(conn), metastorev1.NewMetadataQueryServiceClient(conn)
	c.tenants, c.compaction = metastorev1.NewTenantServiceClient(conn), metastorev1.NewCompactionServiceClient(conn)
	return c, nil
}

// newMachine returns a machine with a new address. The address is an IP address, so that nothing is looked up in DNS.
func (c *cluster) newMachine() *machine {
	n := c.machines.Add(1)
	return &machine{simulation: c.simulation, network: c.network, address: fmt.Sprintf("127.1.%d.%d:1", n/250, n%250+1), join: c.addresses}
}

func (c *cluster) members() []*machine { return slices.Clone(*c.nodes.Load()) }

func (c *cluster) addresses() []string { return addressesOf(c.members()) }

func addressesOf(machines []*machine) (addresses []string) {
	for _, m := range machines {
		addresses = append(addresses, m.address)
	}
	return addresses
}

func (c *cluster) addNode() *machine {
	m := c.newMachine()
	m.hasNode = true
	if c.plan.Zones > 0 {
		m.zone = fmt.Sprint("zone-", len(c.members())%c.plan.Zones)
	}
	c.nodes.Store(new(append(c.members(), m)))
	return m
}

func (c *cluster) start() {
	for _, m := range append(c.members(), c.router) {
		m.start()
	}
}

// lose crashes machines at the same moment, and takes them out of the cluster. Their disks stay.
func (c *cluster) lose(lost ...*machine) {
	c.nodes.Store(new(slices.DeleteFunc(c.members(), func(m *machine) bool { return slices.Contains(lost, m) })))
	var stopping sync.WaitGroup
	for _, m := range lost {
		m.dismissed.Store(true)
		stopping.Go(func() { m.stop(errCrashed) })
	}
	stopping.Wait()
}

// scrap is like lose, and also deletes the disks.
func (c *cluster) scrap(machines ...*machine) (err error) {
	c.lose(machines...)
	for _, m := range machines {
		err = errors.Join(err, os.RemoveAll(m.dataDir()))
	}
	return err
}

// bootstrap starts the first cluster. It does not use skerry init, which would always choose the newest data format.
func (c *cluster) bootstrap(p Plan) error {
	layout := shardgroup.FoundingLayout{ClusterID: uuid.New().String(), Groups: p.Groups, StreamGroups: 1, CreatedAt: time.Now().UnixNano()}
	for _, m := range c.members() {
		m.founderID = uuid.New().String()
		layout.Nodes = append(layout.Nodes, &clusterv1.Node{
			NodeId: m.founderID, RaftAddress: m.address + "0", ApiAddress: m.address, Zone: m.zone,
			MinFormat: clusterv1.MinFormat, MaxFormat: p.Format,
		})
	}
	first, err := shardgroup.NewFounding(layout)
	if err != nil {
		return err
	}
	if c.playsPyroscope {
		first.Cluster.Settings = nil // Pyroscope does not merge.
	}
	for _, m := range c.members() {
		m.founding = first
	}
	c.start()
	return nil
}

// state returns the cluster's state as the directory's leader sees it.
func (c *cluster) state(ctx context.Context) (*nodev1.ClusterStateResponse, error) {
	response, err := ask(ctx, c.admin.ClusterState, &adminv1.ClusterStateRequest{})
	if err == nil && response.GetState().GetLeaderNodeId() == "" {
		err = errors.New("the directory has no leader")
	}
	return response.GetState(), err
}

func (c *cluster) operate(ctx context.Context, request *nodev1.OperateRequest) (*nodev1.OperateResponse, error) {
	response, err := ask(ctx, c.admin.Operate, &adminv1.OperateRequest{Operation: request})
	return response.GetOutcome(), err
}

// settled returns an error unless the directory lists exactly the cluster's machines, and every group has its full number of voters and no learner.
func (c *cluster) settled(ctx context.Context) error {
	state, err := c.state(ctx)
	if err != nil {
		return err
	}
	var known []string
	for _, node := range state.GetMap().GetNodes() {
		if node.GetState() != clusterv1.NodeState_NODE_STATE_REMOVED {
			known = append(known, node.GetApiAddress())
		}
	}
	if want := slices.Sorted(slices.Values(c.addresses())); !slices.Equal(slices.Sorted(slices.Values(known)), want) {
		return fmt.Errorf("the nodes are %v instead of %v; the plan is %q", known, want, state.GetPlan())
	}
	for _, g := range state.GetMap().GetGroups() {
		want := nodesMin
		if g.GetGroupId() == clusterv1.DirectoryGroup && len(known) >= 5 {
			want = 5
		}
		if len(g.Voters()) != want || len(g.GetReplicas()) != want {
			return fmt.Errorf("group %d has %d voters among %d replicas; the plan is %q", g.GetGroupId(), len(g.Voters()), len(g.GetReplicas()), state.GetPlan())
		}
	}
	return nil
}

// commandTimeout is the default -timeout of commands.
const commandTimeout = 10 * time.Second

// ask makes one call with commandTimeout, as an operator's command does.
func ask[Request, Response any](ctx context.Context, method func(context.Context, Request, ...grpc.CallOption) (Response, error), r Request) (Response, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	return method(ctx, r)
}
