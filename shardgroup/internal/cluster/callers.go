package cluster

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// An address says little: a pod's may have been another one's a minute ago, even of
// another cluster. So calls between routers and nodes say whom they mean, nodes refuse
// those that mean another one, and answers say who gives them (nodev1.Names).
//
// The first release names nobody. Its calls pass until data format 2 is in use, which
// is refused while there are any: introductions count, too, for a router that nobody uses
// makes no other calls.

// introductions are the calls by which processes get to know each other. They may name
// nobody, or the cluster alone; what their answers hold says whose they are.
var introductions = map[string]bool{
	nodev1.NodeService_Hello_FullMethodName: true, nodev1.NodeService_Join_FullMethodName: true, nodev1.NodeService_Found_FullMethodName: true,
	nodev1.NodeService_RangeMap_FullMethodName: true, nodev1.NodeService_WatchMap_FullMethodName: true,
}

var nodeMethods = "/" + nodev1.NodeService_ServiceDesc.ServiceName + "/"

// strangersLog is how often the log tells of calls that mean another node.
const strangersLog = 30 * time.Second

// Callers judges calls of other processes by whom they mean.
type Callers struct {
	cluster *Cluster
	// Calls that were refused, by reason.
	misdirected *prometheus.CounterVec
	log         *zap.Logger
	Nameless    namelessCallers
	// When a call for another node was told of last.
	toldStrangers atomic.Pointer[time.Time]
}

func NewCallers(c *Cluster, misdirected *prometheus.CounterVec, log *zap.Logger) *Callers {
	return &Callers{cluster: c, misdirected: misdirected, log: log}
}

// ServerOptions returns what a gRPC server needs to serve the node's API to other
// processes: it refuses calls that mean another node.
func (c *Callers) ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.ChainUnaryInterceptor(func(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
			if err := c.check(ctx, info.FullMethod); err != nil {
				return nil, err
			}
			return handler(ctx, request)
		}),
		grpc.ChainStreamInterceptor(func(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
			if err := c.check(stream.Context(), info.FullMethod); err != nil {
				return err
			}
			return handler(server, stream)
		}),
	}
}

// check refuses a call that means another node, with a code after which routers and
// nodes ask elsewhere.
func (c *Callers) check(ctx context.Context, method string) error {
	if !strings.HasPrefix(method, nodeMethods) {
		return nil
	}
	is := nodev1.Names{ClusterID: c.cluster.ClusterID(), NodeID: c.cluster.ID()}
	if is.Answer(ctx) != nil { // gRPC calls it an internal error
		return status.Error(codes.Canceled, "the caller has gone")
	}
	called := nodev1.CalledNames(ctx)
	if err := called.Mismatch(is); err != nil {
		c.misdirected.WithLabelValues("stranger").Inc()
		c.tellStrangers(callerHost(ctx), err)
		return status.Error(codes.Unavailable, err.Error())
	}
	if called.ClusterID != "" && called.NodeID != "" || introductions[method] && nodev1.KnowsNames(ctx) {
		return nil
	}
	host := callerHost(ctx)
	if c.cluster.Supports(clusterv1.FeatureNamedCalls) {
		if introductions[method] || method == nodev1.NodeService_GroupStatus_FullMethodName {
			return nil // it changes nothing, and its answer says whose it is
		}
		c.misdirected.WithLabelValues("nameless").Inc()
		c.Nameless.note(host, time.Now())
		return status.Errorf(codes.Unavailable, "the call does not say which node it means: upgrade the router or node at %s to the release of this one", host)
	}
	c.Nameless.note(host, time.Now())
	return nil
}

// tellStrangers lets the log say, once in a while, that others look for another node here. It
// may be this one, before it lost its disk.
func (c *Callers) tellStrangers(host string, err error) {
	now := time.Now()
	if last := c.toldStrangers.Load(); (last == nil || now.Sub(*last) > strangersLog) && c.toldStrangers.CompareAndSwap(last, &now) {
		c.log.Warn("calls mean another node at this address; if this one lost its data directory, its cluster is where they come from",
			zap.String("from", host), zap.Error(err))
	}
}

func callerHost(ctx context.Context) string {
	caller, ok := peer.FromContext(ctx)
	if !ok {
		return "an unknown address"
	}
	host, _, err := net.SplitHostPort(caller.Addr.String())
	if err != nil {
		return caller.Addr.String()
	}
	return host
}
