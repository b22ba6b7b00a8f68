package nodeclient

import (
	"context"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	metricnoop "go.opentelemetry.io/otel/metric/noop"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/stats"

	"github.com/skerrydb/skerry/internal/dns"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

const (
	// lookupTimeout is the timeout of DNS lookups for seeds. A name that takes longer is resolved by the dialer instead.
	lookupTimeout = time.Second
	// placesMax limits how many of a name's IP addresses are used. Each lookup takes a new random sample.
	placesMax = 16
)

// MaxMessageBytes is the maximum size of a request or response. Pyroscope's clients and servers use the same limit.
const MaxMessageBytes = 100 << 20

// These constants configure connections between routers and nodes. gRPC does not let a client ping more often than every 10 s.
// However, NodePingTimeout also sets TCP_USER_TIMEOUT, which limits how long sent data may stay unacknowledged. So a dead host is
// detected after 3 s if there is traffic, and after 13 s if there is none.
const (
	NodePing        = 10 * time.Second
	NodePingTimeout = 3 * time.Second
	// MaxNodeMessage exceeds the public limit because nodes send a sort key with each block.
	MaxNodeMessage = 2 * MaxMessageBytes
)

// Seeds returns the nodes from which a router fetches its first range map. The result may change between calls, for example after a
// DNS lookup. The function must not block for long.
type Seeds func() []nodev1.NodeServiceClient

// StaticSeeds always returns the same clients.
func StaticSeeds(clients ...nodev1.NodeServiceClient) Seeds {
	return func() []nodev1.NodeServiceClient { return clients }
}

// Seeds returns a Seeds function. That function lists the given clients first (such as the node in this process), and then the nodes
// at the addresses. It looks up host names on every call; see Resolve.
func (p *Pool) Seeds(addresses []string, first ...nodev1.NodeServiceClient) Seeds {
	return func() []nodev1.NodeServiceClient {
		clients := slices.Clone(first)
		for _, address := range p.Resolve(context.Background(), addresses) {
			// Skip an address for which the pool cannot create a client. The other seeds can still be used.
			if client, err := p.Client(address); err == nil {
				clients = append(clients, client)
			}
		}
		return clients
	}
}

// Resolve expands each host name that has several IP addresses, such as a headless service, into one address for each node. An expanded
// address has the form NAME:PORT@IP. Given such an address, Pool.Client connects to the IP and verifies the certificate against the
// name. All other addresses are returned unchanged. A name is also returned unchanged if its lookup takes more than a second and has
// never succeeded before.
//
// Resolve also reconnects to the returned addresses, at most about once per second. Its callers are searching for nodes, and a new
// connection lets a TCP load balancer choose another node.
func (p *Pool) Resolve(ctx context.Context, addresses []string) []string {
	found := resolve(ctx, p.resolver.LookupNetIP, addresses)
	for _, address := range found {
		p.renew(address)
	}
	return found
}

func resolve(ctx context.Context, look dns.LookupFunc, addresses []string) []string {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	found := make([][]string, len(addresses))
	var all sync.WaitGroup
	for i, address := range addresses {
		all.Go(func() { found[i] = places(ctx, look, address) })
	}
	all.Wait()
	return slices.Concat(found...)
}

// places expands one address into the addresses of its nodes, in random order.
func places(ctx context.Context, look dns.LookupFunc, address string) []string {
	host, _, err := net.SplitHostPort(address)
	if _, literal := netip.ParseAddr(host); err != nil || literal == nil {
		return []string{address}
	}
	ips, err := look(ctx, "ip", host)
	if err != nil || len(ips) < 2 {
		return []string{address}
	}
	rand.Shuffle(len(ips), func(i, j int) { ips[i], ips[j] = ips[j], ips[i] })
	var out []string
	for _, ip := range ips[:min(len(ips), placesMax)] {
		out = append(out, address+"@"+ip.Unmap().String())
	}
	return out
}

// splitPlace splits an address from Resolve into the HOST:PORT that the certificate must match, and the address to dial.
func splitPlace(address string) (name, dialed string) {
	name, ip, fixed := strings.Cut(address, "@")
	_, port, err := net.SplitHostPort(name)
	if !fixed || err != nil {
		return address, address // the address has no fixed IP, so the dialer resolves the name for each connection
	}
	return name, net.JoinHostPort(ip, port)
}

// CallWindow and ConnectionWindow are the HTTP/2 flow-control windows of a call and a connection. A message that is being read may
// exceed CallWindow. The sizes are fixed because gRPC's automatic sizing sends a ping for nearly every small call.
const (
	CallWindow       = 1 << 20
	ConnectionWindow = 16 << 20
)

// DialOptions returns the gRPC options for a connection to a node, except credentials. If tracing is not nil, calls propagate their
// trace context to nodes.
func DialOptions(tracing trace.TracerProvider) []grpc.DialOption {
	options := []grpc.DialOption{
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(wirecodec.Codec{}),
			grpc.MaxCallRecvMsgSize(MaxNodeMessage),
			grpc.MaxCallSendMsgSize(MaxNodeMessage),
		),
		grpc.WithChainUnaryInterceptor(compressBlocks),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: NodePing, Timeout: NodePingTimeout, PermitWithoutStream: true}),
		grpc.WithStaticStreamWindowSize(CallWindow), grpc.WithStaticConnWindowSize(ConnectionWindow),
	}
	if tracing != nil {
		options = append(options, grpc.WithStatsHandler(otelgrpc.NewClientHandler(HandlerOptions(tracing)...)))
	}
	return options
}

// HandlerOptions configures gRPC's tracing. It propagates W3C trace context, skips health checks, and turns off OpenTelemetry metrics
// because Skerry has its own.
func HandlerOptions(provider trace.TracerProvider) []otelgrpc.Option {
	return []otelgrpc.Option{
		otelgrpc.WithTracerProvider(provider),
		otelgrpc.WithMeterProvider(metricnoop.NewMeterProvider()),
		otelgrpc.WithPropagators(propagation.TraceContext{}),
		otelgrpc.WithFilter(func(info *stats.RPCTagInfo) bool {
			return !strings.HasPrefix(info.FullMethodName, "/grpc.health.v1.Health/")
		}),
	}
}
