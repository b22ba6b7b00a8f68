// Package receive sits between gRPC connections and services. It reads and decodes requests within a memory budget, measures calls,
// and limits their concurrency.
package receive

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/reasons"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// Port describes what a gRPC port accepts.
type Port struct {
	// Inner marks a port for nodes and operators. Its calls may also use a reserved part of the memory budget that public calls cannot use.
	Inner bool
	// MaxBytes limits every request, both compressed and decompressed.
	MaxBytes int
	// MaxBytesOf returns the request size limit of one RPC.
	MaxBytesOf func(route string) int
	// Timeout is how long a client may take to send the next piece of its request.
	Timeout time.Duration
	// Anonymous reports whether a call has no token. Such calls get a separate, small share of the memory. The field may be nil.
	Anonymous func(context.Context) bool
}

// Registrar wraps a server so that the services registered on it receive their requests within the memory budget and the port's
// limits. A call that is refused for these reasons never reaches its handler. Client-streaming RPCs are registered unchanged.
func (b *Budget) Registrar(server grpc.ServiceRegistrar, port Port) grpc.ServiceRegistrar {
	return registrar{server, b, port}
}

type registrar struct {
	server grpc.ServiceRegistrar
	budget *Budget
	port   Port
}

// method is one RPC on one port.
type method struct {
	budget   *Budget
	port     Port
	route    string
	maxBytes int
}

// RegisterService registers a copy of the description with wrapped handlers. The original belongs to generated code and must not change.
func (r registrar) RegisterService(description *grpc.ServiceDesc, service any) {
	methodOf := func(name string) *method {
		route := "/" + description.ServiceName + "/" + name
		return &method{r.budget, r.port, route, r.port.MaxBytesOf(route)}
	}
	own := *description
	own.Methods, own.Streams = slices.Clone(own.Methods), slices.Clone(own.Streams)
	for i, unary := range own.Methods {
		own.Methods[i].Handler = methodOf(unary.MethodName).unary(unary.Handler)
	}
	for i, stream := range own.Streams {
		if !stream.ClientStreams {
			own.Streams[i].Handler = methodOf(stream.StreamName).stream(stream.Handler)
		}
	}
	r.server.RegisterService(&own, service)
}

func (m *method) unary(handler grpc.MethodHandler) grpc.MethodHandler {
	return func(service any, ctx context.Context, decode func(any) error, interceptor grpc.UnaryServerInterceptor) (any, error) {
		from, ok := grpc.ServerTransportStreamFromContext(ctx).(wire)
		if !ok {
			return handler(service, ctx, decode, interceptor)
		}
		growStack(0)
		c := m.start(ctx, from)
		defer c.end()
		if m.route == metastorev1.IndexService_AddBlock_FullMethodName {
			ctx = context.WithValue(ctx, callKey{}, c)
		}
		response, err := handler(service, ctx, c.receiveFunc, interceptor)
		if request, refused := c.refused.(proto.Message); refused && interceptor != nil && strings.HasPrefix(m.route, publicRoutes) {
			// gRPC skips the interceptors of a call that has no request. Run them on an empty request, so that they count the failure.
			proto.Reset(request)
			_, _ = interceptor(context.WithValue(ctx, refusedKey{}, true), request, &grpc.UnaryServerInfo{Server: service, FullMethod: m.route},
				func(context.Context, any) (any, error) { return nil, err })
		}
		// A caller that sends no whole, valid request is no Pyroscope. But a limit may refuse Pyroscope's requests too.
		unsent := c.refused != nil && !fanout.IsOverload(err) && reasons.Of(err).Name != reasons.TooLarge
		switch {
		case unsent, m.port.Inner, !strings.HasPrefix(m.route, publicRoutes):
		case err != nil:
			m.budget.failures.note(ctx, m.route, c.request, err)
		default:
			m.budget.failures.succeeded(ctx, m.route)
		}
		return response, err
	}
}

// growStack gives a new goroutine the 16 KiB of stack that a call needs. Go would otherwise grow the stack below the
// interceptors, where it has some forty frames to adjust. That took a twentieth of the CPU time of concurrent writes.
//
//go:noinline
func growStack(i int) byte {
	var frame [10 << 10]byte
	return frame[i]
}

func (m *method) stream(handler grpc.StreamHandler) grpc.StreamHandler {
	return func(service any, stream grpc.ServerStream) error {
		from, ok := grpc.ServerTransportStreamFromContext(stream.Context()).(wire)
		if !ok {
			return handler(service, stream)
		}
		c := m.start(stream.Context(), from)
		defer c.end()
		return handler(service, receivingStream{stream, c})
	}
}

// receivingStream is a stream of responses to one request.
type receivingStream struct {
	grpc.ServerStream
	call *call
}

// RecvMsg must be called once.
func (s receivingStream) RecvMsg(message any) error { return s.call.receive(message) }

type callKey struct{}

// refusedKey marks the context of a call whose request was refused. Such a call must not wait in a queue.
type refusedKey struct{}

// Block returns the block of a call's AddBlockRequest as the client encoded it, or nil.
// It must not be called after the call's handler has returned.
func Block(ctx context.Context) []byte {
	if c, ok := ctx.Value(callKey{}).(*call); ok {
		return c.block
	}
	return nil
}

// HeaderSet reports whether a request's header has the value "1".
func HeaderSet(ctx context.Context, name string) bool {
	values := metadata.ValueFromIncomingContext(ctx, name)
	return len(values) == 1 && values[0] == "1"
}
