// Package nodeclient reaches nodes: over connections that are kept, or in the same process.
package nodeclient

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/dns"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Nodes finds the client of a node by its record, which comes from the router's
// map. It is called for every attempt, from any number of goroutines, and must
// not block: it returns a client of the same process, or one over a connection
// that is kept and re-dialled elsewhere (see Pool). An error counts as a node
// that does not answer.
type Nodes interface {
	NodeClient(node *clusterv1.Node) (nodev1.NodeServiceClient, error)
}

// ByID finds a node of a map.
func ByID(nodes Nodes, m *clusterv1.Map, id string) (nodev1.NodeServiceClient, error) {
	node := m.Node(id)
	if node == nil {
		return nil, fmt.Errorf("node %s is not in the map", id)
	}
	return Of(nodes, m, node)
}

// membered is implemented by Nodes whose calls say which node of which cluster they mean.
type membered interface {
	nodeIn(cluster *clusterv1.Cluster, node *clusterv1.Node) (nodev1.NodeServiceClient, error)
}

// Of is the client of a node as a member of a map's cluster.
func Of(nodes Nodes, m *clusterv1.Map, node *clusterv1.Node) (nodev1.NodeServiceClient, error) {
	if n, ok := nodes.(membered); ok {
		return n.nodeIn(m.Proto().GetCluster(), node)
	}
	return nodes.NodeClient(node)
}

// Retainer is implemented by Nodes that keep what belongs to nodes of the map. It
// is called now and then.
type Retainer interface{ Retain(m *clusterv1.Map) }

// WithOwn is implemented by Nodes that may have a node in the same process, with a
// client then: its map is the cheapest to watch.
type WithOwn interface {
	Own() (nodeID string, client nodev1.NodeServiceClient)
}

// ErrOptions is wrapped by every fault that Validate reports.
var ErrOptions = errors.New("invalid router options")

// ErrPoolClosed tells that a pool gives no more clients.
var ErrPoolClosed = errors.New("the pool of connections is closed")

// unusedTime is how long an address may go without a call before its connection
// may make room for another.
const unusedTime = time.Minute

// PoolOptions configures the connections to nodes.
type PoolOptions struct {
	// TLS of the connections; nil for none. Without a ServerName in it, a node's
	// certificate must be good for the host of its address.
	TLS *tls.Config
	// Credentials go with every call; nil for none.
	Credentials credentials.PerRPCCredentials
	// Dial has more options, which win over those of the fields above: transport
	// credentials, say, that follow files.
	Dial []grpc.DialOption
	// LocalIP is where connections start from; nil lets the system choose.
	LocalIP net.IP
	// Tracing lets nodes hear of the traces that their calls belong to; nil for
	// none.
	Tracing trace.TracerProvider
	// MaxConnections bounds the addresses that are connected. Default 1,024.
	MaxConnections int
}

// Pool keeps one connection for each address of a node. It connects in the
// background, at the first call to an address, and again whenever that fails,
// once a second at least. It may be used from any number of goroutines.
type Pool struct {
	dial     []grpc.DialOption
	max      int
	resolver *dns.Resolver

	mu          sync.Mutex
	connections map[string]*connection
	closed      bool
}

// connection is one address of the pool.
type connection struct {
	channel *grpc.ClientConn
	client  nodev1.NodeServiceClient
	calls   atomic.Int64 // under way
	used    time.Time    // guarded by the pool's mu
	// Who was meant last, and the client that says so; guarded by the pool's mu.
	meant    nodev1.Names
	demanded bool
	named    nodev1.NodeServiceClient

	// The fields below serve renew. The place tells gRPC the address to dial.
	place  *manual.Resolver
	dialed string
	called atomic.Bool // since the last renewal
	// These are guarded by the pool's mu.
	member    bool // a call has meant a certain node at this address
	renewals  uint64
	keepUntil time.Time
}

// NewPool makes a pool without connections. Close it in the end.
func NewPool(options PoolOptions) (*Pool, error) {
	if options.MaxConnections < 0 {
		return nil, fmt.Errorf("%w: MaxConnections is %d, must not be negative", ErrOptions, options.MaxConnections)
	}
	options.MaxConnections = cmp.Or(options.MaxConnections, 1024)
	transport := insecure.NewCredentials()
	if options.TLS != nil {
		transport = credentials.NewTLS(options.TLS)
	}
	p := &Pool{max: options.MaxConnections, resolver: dns.Default, connections: map[string]*connection{}}
	var dialer net.Dialer
	if options.LocalIP != nil {
		dialer.LocalAddr = &net.TCPAddr{IP: options.LocalIP}
	}
	dial := append(DialOptions(options.Tracing),
		grpc.WithTransportCredentials(transport),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			// If gRPC's timeout ends this attempt first, the lookup goes on, and the next attempt uses it.
			return p.resolver.DialNode(ctx, dialer, address)
		}),
		grpc.WithNoProxy(), grpc.WithDisableServiceConfig(), grpc.WithDisableRetry(),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           grpcbackoff.Config{BaseDelay: 100 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
			MinConnectTimeout: 2 * time.Second,
		}),
	)
	if options.Credentials != nil {
		dial = append(dial, grpc.WithPerRPCCredentials(options.Credentials))
	}
	p.dial = append(dial, options.Dial...)
	return p, nil
}

// Client returns the client of the node at an address, host and port, or at one that
// Resolve returned. It does not wait for a connection; the calls do, within their
// deadlines, while the first attempt is under way, and fail at once with UNAVAILABLE if
// the last one failed. With all places taken by addresses in use it returns an error.
func (p *Pool) Client(address string) (nodev1.NodeServiceClient, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c, err := p.connection(address)
	if err != nil {
		return nil, err
	}
	return c.client, nil
}

// NamedClient is Client for calls that say whom they mean, and take no answer from
// another node; see nodev1.NamedClient.
func (p *Pool) NamedClient(address string, meant nodev1.Names, demanded bool) (nodev1.NodeServiceClient, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	c, err := p.connection(address)
	if err != nil {
		return nil, err
	}
	c.member = c.member || meant.NodeID != ""
	if c.named == nil || c.meant != meant || c.demanded != demanded {
		c.meant, c.demanded, c.named = meant, demanded, nodev1.NamedClient(c.channel, meant, demanded)
	}
	return c.named, nil
}

// connection returns that of an address, a new one if need be. The caller holds mu.
func (p *Pool) connection(address string) (*connection, error) {
	if address == "" {
		return nil, errors.New("connect to a node: it has no address")
	}
	if p.closed {
		return nil, ErrPoolClosed
	}
	now := time.Now()
	if c := p.connections[address]; c != nil {
		c.used = now
		return c, nil
	}
	if len(p.connections) >= p.max && !p.evict(now) {
		return nil, fmt.Errorf("connect to %s: all %d connections are in use", address, p.max)
	}
	name, dialed := splitPlace(address)
	c := &connection{used: now, place: manual.NewBuilderWithScheme("place"), dialed: dialed, keepUntil: now.Add(renewAfter / 2)}
	c.place.InitialState(resolver.State{Addresses: []resolver.Address{{Addr: dialed}}})
	own := []grpc.DialOption{grpc.WithResolvers(c.place), grpc.WithChainUnaryInterceptor(c.unary), grpc.WithChainStreamInterceptor(c.stream)}
	channel, err := grpc.NewClient("place:///"+name, slices.Concat(p.dial, own)...)
	if err != nil {
		return nil, fmt.Errorf("connect to %s: %w", address, err)
	}
	// Without names, but with the sign that this release knows of them.
	c.channel, c.client = channel, nodev1.NamedClient(channel, nodev1.Names{}, false)
	p.connections[address] = c
	return c, nil
}

// evict closes the connection that was not asked for longest, if that is long
// ago and nothing runs on it. The caller holds mu.
func (p *Pool) evict(now time.Time) bool {
	oldest := ""
	for address, c := range p.connections {
		if c.unused(now) && (oldest == "" || c.used.Before(p.connections[oldest].used)) {
			oldest = address
		}
	}
	if oldest == "" {
		return false
	}
	p.drop(oldest)
	return true
}

// Retain closes connections to addresses that are not in use: not kept, not asked
// for in the last minute, and without calls.
func (p *Pool) Retain(keep func(address string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for address, c := range p.connections {
		if c.unused(now) && !keep(address) {
			p.drop(address)
		}
	}
}

// drop forgets a connection. The caller holds mu.
func (p *Pool) drop(address string) {
	// Fails only if it is closed already.
	_ = p.connections[address].channel.Close()
	delete(p.connections, address)
}

// Len returns the number of addresses that are kept.
func (p *Pool) Len() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.connections)
}

// Close ends all connections and the calls on them. It may be repeated.
func (p *Pool) Close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	for address := range p.connections {
		p.drop(address)
	}
}

func (c *connection) unused(now time.Time) bool {
	return c.calls.Load() == 0 && now.Sub(c.used) >= unusedTime
}

func (c *connection) unary(ctx context.Context, method string, in, out any, channel *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
	c.called.Store(true)
	c.calls.Add(1)
	defer c.calls.Add(-1)
	return invoke(ctx, method, in, out, channel, options...)
}

func (c *connection) stream(ctx context.Context, description *grpc.StreamDesc, channel *grpc.ClientConn, method string, open grpc.Streamer, options ...grpc.CallOption) (grpc.ClientStream, error) {
	c.called.Store(true)
	stream, err := open(ctx, description, channel, method, options...)
	if err == nil {
		c.calls.Add(1)
		context.AfterFunc(stream.Context(), func() { c.calls.Add(-1) })
	}
	return stream, err
}

// Nodes finds nodes at the addresses of their records. The node of the same
// process, if there is one, is reached by its own client; the id is empty
// otherwise.
func (p *Pool) Nodes(ownID string, own nodev1.NodeServiceClient) Nodes {
	return pooledNodes{p, ownID, own}
}

type pooledNodes struct {
	pool  *Pool
	ownID string
	own   nodev1.NodeServiceClient
}

func (n pooledNodes) NodeClient(node *clusterv1.Node) (nodev1.NodeServiceClient, error) {
	if n.own != nil && node.GetNodeId() == n.ownID {
		return n.own, nil
	}
	return n.pool.Client(node.GetApiAddress())
}

// nodeIn implements membered.
func (n pooledNodes) nodeIn(cluster *clusterv1.Cluster, node *clusterv1.Node) (nodev1.NodeServiceClient, error) {
	if n.own != nil && node.GetNodeId() == n.ownID {
		return n.own, nil
	}
	meant := nodev1.Names{ClusterID: cluster.GetClusterId(), NodeID: node.GetNodeId()}
	return n.pool.NamedClient(node.GetApiAddress(), meant, cluster.Supports(clusterv1.FeatureNamedCalls))
}

func (n pooledNodes) Own() (string, nodev1.NodeServiceClient) { return n.ownID, n.own }

// Retain closes connections to nodes that left the map.
func (n pooledNodes) Retain(m *clusterv1.Map) {
	addresses := map[string]bool{}
	for _, node := range m.Proto().GetNodes() {
		addresses[node.GetApiAddress()] = true
	}
	n.pool.Retain(func(address string) bool { return addresses[address] })
}

// AsStatus does what a gRPC server does to a handler's error.
func AsStatus(err error) *status.Status {
	if s, ok := status.FromError(err); ok {
		return s
	}
	return status.FromContextError(err)
}
