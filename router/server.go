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

// maxConnectionIdle is when a connection without calls is closed. Clients that forget
// theirs answer pings for ever.
const maxConnectionIdle = 15 * time.Minute

// maxNodeStreams bounds the calls over one connection: routers send all over one.
const maxNodeStreams = 100_000

// streamWorkers is how many calls at once find a goroutine that has grown already; others
// get a new one.
const streamWorkers = 64

// ServerOptions returns what a gRPC server of the public API needs: the codec,
// the size limits and keepalive rules that Pyroscope's clients expect, and the
// interceptors. The node API may be on the same server: it is measured and
// guarded against panics too, but the bounds on requests in progress are for
// public calls only (else two full routers could wait for each other). The
// logger and the registerer may be nil.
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
	serverOptions := []grpc.ServerOption{
		grpc.ForceServerCodecV2(wirecodec.Codec{}),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		grpc.MaxRecvMsgSize(options.MaxRequestBytes), // also of what is unpacked
		grpc.MaxSendMsgSize(MaxMessageBytes),
		// A connection that never says a word is dropped soon: stopping waits for
		// connections that are being set up.
		grpc.ConnectionTimeout(3 * time.Second),
		grpc.MaxConcurrentStreams(options.MaxConcurrentStreams),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.StaticStreamWindowSize(nodeclient.CallWindow), grpc.StaticConnWindowSize(nodeclient.ConnectionWindow),
		// Clients ping every 20 s, also when idle.
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: 10 * time.Second, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			// Notice clients that vanished without a word.
			Time: time.Minute, Timeout: 20 * time.Second,
			MaxConnectionIdle: options.MaxConnectionIdle,
			MaxConnectionAge:  options.MaxConnectionAge, MaxConnectionAgeGrace: options.MaxConnectionAgeGrace,
		}),
		grpc.ChainUnaryInterceptor(g.Unary),
		grpc.ChainStreamInterceptor(g.Stream),
	}
	if options.Tracing != nil {
		serverOptions = append(serverOptions, grpc.StatsHandler(otelgrpc.NewServerHandler(nodeclient.HandlerOptions(options.Tracing)...)))
	}
	return serverOptions, nil
}

// NodeServerOptions returns what a gRPC server of the node API needs, except
// credentials: the codec, the bounds and keepalive rules that connections of a
// Pool count on, and interceptors that measure calls and turn panics into errors.
// More interceptors may be chained behind them. Tracing, the logger and the
// registerer may be nil.
func NodeServerOptions(tracing trace.TracerProvider, log *zap.Logger, registerer prometheus.Registerer) ([]grpc.ServerOption, error) {
	g := receive.NewNodeGuard(sparse(log))
	if err := register(registerer, g.Collectors...); err != nil {
		return nil, err
	}
	options := []grpc.ServerOption{
		grpc.ForceServerCodecV2(wirecodec.Codec{}),
		grpc.MaxHeaderListSize(maxHeaderBytes),
		grpc.MaxRecvMsgSize(nodeclient.MaxNodeMessage), grpc.MaxSendMsgSize(nodeclient.MaxNodeMessage),
		grpc.MaxConcurrentStreams(maxNodeStreams),
		grpc.NumStreamWorkers(streamWorkers),
		grpc.StaticStreamWindowSize(nodeclient.CallWindow), grpc.StaticConnWindowSize(nodeclient.ConnectionWindow),
		grpc.ConnectionTimeout(3 * time.Second),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: nodeclient.NodePing / 2, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: nodeclient.NodePing, Timeout: nodeclient.NodePingTimeout, MaxConnectionIdle: maxConnectionIdle}),
		grpc.ChainUnaryInterceptor(g.Unary), grpc.ChainStreamInterceptor(g.Stream),
	}
	if tracing != nil {
		options = append(options, grpc.StatsHandler(otelgrpc.NewServerHandler(nodeclient.HandlerOptions(tracing)...)))
	}
	return options, nil
}

// register does nothing without a registerer.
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

// sparse keeps repeated lines rare: an outage fails every request alike.
func sparse(log *zap.Logger) *zap.Logger {
	if log == nil {
		return zap.NewNop()
	}
	return log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return zapcore.NewSamplerWithOptions(core, time.Second, 3, 1000)
	}))
}
