package access

import (
	"context"
	"crypto/tls"

	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
)

// OpenPortsHeader is a header in a router's health check response. It lists the ports that other machines can use without
// authentication. Each port is named by its setting, such as grpc.address.
const OpenPortsHeader = "skerry-open-ports"

// headerBytesMax limits the size of a call's headers. gRPC's default limit is 16 MB.
const headerBytesMax = 64 << 10

// ServerOptions returns the options that protect a gRPC server. Put them before other interceptors, so that unauthorized calls
// never wait in those interceptors' queues.
//
// Each call is checked twice. The first check runs when the headers arrive, so that the server never reads an unauthorized
// caller's message. The second runs in the interceptor, where the method is known for certain.
func (g *Gate) ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.MaxHeaderListSize(headerBytesMax),
		grpc.InTapHandle(g.tap),
		grpc.ChainUnaryInterceptor(g.Unary),
		grpc.ChainStreamInterceptor(g.Stream),
	}
}

func (g *Gate) tap(ctx context.Context, info *tap.Info) (context.Context, error) {
	return g.enter(ctx, info.FullMethodName)
}

// Unary is the unary server interceptor. It adds the caller's identity to the handler's context.
func (g *Gate) Unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	ctx, err := g.enter(ctx, info.FullMethod)
	if err != nil {
		return nil, err
	}
	return handler(ctx, request)
}

// Stream is the stream server interceptor. A stream is authorized only when it starts, so revoking a role affects only later
// streams.
func (g *Gate) Stream(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	ctx, err := g.enter(stream.Context(), info.FullMethod)
	if err != nil {
		return err
	}
	return handler(server, identified{stream, ctx})
}

type identified struct {
	grpc.ServerStream
	ctx context.Context
}

func (i identified) Context() context.Context { return i.ctx }

// enter authorizes a call, and returns a context with the caller's identity.
func (g *Gate) enter(ctx context.Context, method string) (context.Context, error) {
	state := tlsState(ctx)
	if g == nil {
		if _, known := FromContext(ctx); known {
			return ctx, nil
		}
		return withIdentity(ctx, unchecked(state)), nil
	}
	identity, known := FromContext(ctx) // already set if the tap handler has run
	if !known {
		var refused *refusal
		headers, _ := metadata.FromIncomingContext(ctx)
		identity, refused = g.policy.Load().identify(headers.Get("authorization"), state)
		// Ignore invalid credentials for methods that need no role, because load balancers call those methods with arbitrary
		// headers.
		if role, ok := MethodRole(method); refused != nil && !(ok && role == Open) {
			return ctx, g.refuse(ctx, identity, method, refused)
		}
		ctx = withIdentity(ctx, identity)
	}
	role, ok := MethodRole(method)
	if !ok {
		return ctx, g.refuse(ctx, identity, method, &refusal{reasonUnknownMethod, false, "no role may call this method: the method is unknown to the server"})
	}
	if refused := permit(identity, role, method); refused != nil {
		return ctx, g.refuse(ctx, identity, method, refused)
	}
	return ctx, nil
}

// unchecked returns a caller's identity on a server without access control. It has all roles.
func unchecked(state *tls.ConnectionState) Identity {
	everything := Read | Write | Operate | Node
	if state != nil && len(state.VerifiedChains) > 0 {
		return Identity{certificateName(state.VerifiedChains[0][0]), everything, ByCertificate}
	}
	return Identity{Roles: everything, How: Anonymous}
}

func (g *Gate) refuse(ctx context.Context, identity Identity, method string, refused *refusal) error {
	g.denied.WithLabelValues(refused.reason).Inc()
	if refused.reason == reasonUnknownMethod && len(method) > 200 {
		method = method[:200]
	}
	denial := Denial{Method: method, Identity: identity, Reason: refused.reason}
	if caller, ok := peer.FromContext(ctx); ok && caller.Addr != nil {
		denial.Peer = caller.Addr.String()
	}
	g.log.Warn("call refused", zap.String("reason", refused.reason), zap.String("method", method), zap.Stringer("caller", identity),
		zap.String("peer", denial.Peer))
	if g.options.Denied != nil {
		g.options.Denied(denial)
	}
	if refused.unauthenticated {
		return status.Error(codes.Unauthenticated, refused.text)
	}
	return status.Error(codes.PermissionDenied, refused.text)
}

func tlsState(ctx context.Context) *tls.ConnectionState {
	if caller, ok := peer.FromContext(ctx); ok {
		if info, ok := caller.AuthInfo.(credentials.TLSInfo); ok {
			return &info.State
		}
	}
	return nil
}
