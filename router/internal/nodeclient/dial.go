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
	// Bounds the lookup of names: those that take longer are left to the dialer.
	lookupTimeout = time.Second
	// Of the nodes that one name stands for so many are asked at a time, others each
	// time.
	placesMax = 16
)

// MaxMessageBytes bounds a message in either direction, as Pyroscope's clients
// and servers do.
const MaxMessageBytes = 100 << 20

// Connections between routers and nodes. gRPC's clients ping every ten seconds
// at most; but bytes that nobody acknowledges end a connection after the time-out
// (TCP_USER_TIMEOUT), so a peer that vanished while it is talked to is noticed
// within that.
const (
	NodePing        = 10 * time.Second
	NodePingTimeout = 3 * time.Second
	// Blocks come with their sort keys, so answers may exceed public ones.
	MaxNodeMessage = 2 * MaxMessageBytes
)

// Seeds are the nodes that a router without a map asks for one. It may return
// others each time (say, after a lookup), and must not block for more than a moment.
type Seeds func() []nodev1.NodeServiceClient

// StaticSeeds always returns the same clients.
func StaticSeeds(clients ...nodev1.NodeServiceClient) Seeds {
	return func() []nodev1.NodeServiceClient { return clients }
}

// Seeds are the nodes at some addresses, after those that come as clients (say,
// the node of the same process). Names are looked up each time: see Resolve.
func (p *Pool) Seeds(addresses []string, first ...nodev1.NodeServiceClient) Seeds {
	return func() []nodev1.NodeServiceClient {
		clients := slices.Clone(first)
		for _, address := range p.Resolve(context.Background(), addresses) {
			// Without a client the others are asked.
			if client, err := p.Client(address); err == nil {
				clients = append(clients, client)
			}
		}
		return clients
	}
}

// Resolve returns the addresses of all nodes that some addresses stand for. The name
// of a headless service has one for each node. These are written NAME:PORT@IP, which
// Client understands: it connects to the IP, and the certificate must be good for the
// name. All others stay as they are, and so do names that have never been looked up
// successfully and take more than a second.
//
// Each call starts a new search for nodes, so connections to the returned addresses are
// renewed, about once a second at most: a TCP balancer may then choose another node.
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

// places are the nodes at one address, in any order.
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

// splitPlace splits an address of Client into the HOST:PORT that the node needs a certificate for, and the one to dial.
func splitPlace(address string) (name, dialed string) {
	name, ip, fixed := strings.Cut(address, "@")
	_, port, err := net.SplitHostPort(name)
	if !fixed || err != nil {
		return address, address // the dialer looks up names for each connection
	}
	return name, net.JoinHostPort(ip, port)
}

// Bytes that a peer may send for a call before they are read, and that may be under way on a
// connection. A message that is being read may come whole.
// They are fixed, because gRPC finds out its own by a ping for nearly each small call.
const (
	CallWindow       = 1 << 20
	ConnectionWindow = 16 << 20
)

// DialOptions returns what a connection to a node needs, except credentials.
// Answers of nodes may be a little larger than public ones: each block comes
// with its sort key. With tracing, which may be nil, nodes hear of the traces
// that their calls belong to.
func DialOptions(tracing trace.TracerProvider) []grpc.DialOption {
	options := []grpc.DialOption{
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(wirecodec.Codec{}),
			grpc.MaxCallRecvMsgSize(MaxNodeMessage),
			grpc.MaxCallSendMsgSize(MaxNodeMessage),
		),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: NodePing, Timeout: NodePingTimeout, PermitWithoutStream: true}),
		grpc.WithStaticStreamWindowSize(CallWindow), grpc.WithStaticConnWindowSize(ConnectionWindow),
	}
	if tracing != nil {
		options = append(options, grpc.WithStatsHandler(otelgrpc.NewClientHandler(HandlerOptions(tracing)...)))
	}
	return options
}

// HandlerOptions are those of gRPC's spans: W3C trace context in and out, no
// metrics (there are others), no health checks.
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
