package router

import (
	"errors"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/contrib/instrumentation/google.golang.org/grpc/otelgrpc"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
	"github.com/skerrydb/skerry/router/internal/receive"
)

// maxConnectionIdle is the idle time after which a connection is closed. Keepalive alone would never close a connection that a client
// has leaked, because the client still responds to pings.
const maxConnectionIdle = 15 * time.Minute

// maxNodeStreams limits the calls on one connection to a node. It is high because a router uses a single connection.
const maxNodeStreams = 100_000

// streamWorkers is the number of goroutines that are reused to serve calls, which avoids growing a new stack for each call. If all
// are busy, a call gets a new goroutine.
const streamWorkers = 64

// anyPings accepts keepalive pings at any rate. A service mesh or a proxy chooses its own interval, and gRPC's default policy closes
// the connection after three early pings. A ping costs less than a health check, which any caller may send. A MinTime of 0 means 5 minutes.
var anyPings = keepalive.EnforcementPolicy{MinTime: time.Nanosecond, PermitWithoutStream: true}

// ServerOptions returns the options for a gRPC server of the public API: the codec, the interceptors, and the size limits and
// keepalive rules that Pyroscope's clients expect. The logger and the registerer may be nil.
//
// The node API may be served on the same server. Its calls are then also measured and protected against panics, but the concurrency
// limits do not apply to them. Otherwise two saturated routers could each wait for the node in the other's process.
func ServerOptions(options Options, log *zap.Logger, registerer prometheus.Registerer) ([]grpc.ServerOption, error) {
	if err := options.Validate(); err != nil {
		return nil, err
	}
	options = options.withDefaults()
	g := receive.NewPublicGuard(receive.Bounds{
		Writes: options.MaxWrites, QueuedWrites: options.MaxQueuedWrites, Reads: options.MaxReads, QueuedReads: options.MaxQueuedReads,
	}, sparse(log))
	if err := register(registerer, g.Collectors...); err != nil {
		return nil, err
	}
	return append(commonServerOptions(options.Tracing),
		grpc.MaxRecvMsgSize(options.MaxRequestBytes), // also limits the decompressed size
		grpc.MaxSendMsgSize(MaxMessageBytes),
		grpc.MaxConcurrentStreams(options.MaxConcurrentStreams),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			// Detect clients that disappeared without closing the connection.
			Time: time.Minute, Timeout: 20 * time.Second,
			MaxConnectionIdle: options.MaxConnectionIdle,
			MaxConnectionAge:  options.MaxConnectionAge, MaxConnectionAgeGrace: options.MaxConnectionAgeGrace,
		}),
		grpc.ChainUnaryInterceptor(g.Unary),
		grpc.ChainStreamInterceptor(g.Stream),
		grpc.UnknownServiceHandler(g.Unknown),
	), nil
}

// NodeServerOptions returns the options for a gRPC server of the node API, except credentials. They set the codec, the limits and
// keepalive rules that a Pool relies on, and interceptors that measure calls and turn panics into errors. The caller may chain more
// interceptors after them. The tracer provider, the logger and the registerer may be nil.
func NodeServerOptions(tracing trace.TracerProvider, log *zap.Logger, registerer prometheus.Registerer) ([]grpc.ServerOption, error) {
	g := receive.NewNodeGuard(sparse(log))
	if err := register(registerer, g.Collectors...); err != nil {
		return nil, err
	}
	return append(commonServerOptions(tracing),
		grpc.MaxRecvMsgSize(nodeclient.MaxNodeMessage), grpc.MaxSendMsgSize(nodeclient.MaxNodeMessage),
		grpc.MaxConcurrentStreams(maxNodeStreams),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: nodeclient.NodePing, Timeout: nodeclient.NodePingTimeout, MaxConnectionIdle: maxConnectionIdle}),
		grpc.ChainUnaryInterceptor(g.Unary), grpc.ChainStreamInterceptor(g.Stream),
	), nil
}

// commonServerOptions returns the options that the public API and the node API share. The tracer provider may be nil.
func commonServerOptions(tracing trace.TracerProvider) []grpc.ServerOption {
	options := []grpc.ServerOption{
		grpc.ForceServerCodecV2(wirecodec.Codec{}),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		// Drop a connection soon if it never completes its handshake, because a graceful stop waits for such connections.
		grpc.ConnectionTimeout(3 * time.Second),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.StaticStreamWindowSize(nodeclient.CallWindow), grpc.StaticConnWindowSize(nodeclient.ConnectionWindow),
		grpc.KeepaliveEnforcementPolicy(anyPings),
	}
	if tracing != nil {
		options = append(options, grpc.StatsHandler(otelgrpc.NewServerHandler(nodeclient.HandlerOptions(tracing)...)))
	}
	return options
}

// register registers the collectors. It does nothing if the registerer is nil.
func register(registerer prometheus.Registerer, collectors ...prometheus.Collector) error {
	if registerer == nil {
		return nil
	}
	var faults []error
	for _, c := range collectors {
		faults = append(faults, registerer.Register(c))
	}
	return errors.Join(faults...)
}

// sparse rate-limits repeated log lines, because an outage fails every request with the same message.
func sparse(log *zap.Logger) *zap.Logger {
	if log == nil {
		return zap.NewNop()
	}
	return log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return zapcore.NewSamplerWithOptions(core, time.Second, 3, 1000)
	}))
}
