package audit

import (
	"context"
	"net"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// actorHeader names the person for whom a call is made. Commands send their user, and routers send their own caller to nodes.
// The suffix lets gRPC carry names that are not ASCII.
const actorHeader = "skerry-actor-bin"

const actorBytesMax = 256

// ActingFor returns an interceptor that names an actor in each call, for the audit log of the server.
func ActingFor(actor string) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		return invoke(metadata.AppendToOutgoingContext(ctx, actorHeader, actor), method, request, response, conn, options...)
	}
}

// claimedActor returns for whom the caller says that it acts; empty if it does not say.
func claimedActor(ctx context.Context, request any) string {
	actor := operationOf(request).GetActor()
	if named := metadata.ValueFromIncomingContext(ctx, actorHeader); actor == "" && len(named) > 0 {
		actor = named[0]
	}
	return shorten(strings.ToValidUTF8(actor, "?"), actorBytesMax)
}

// operationOf returns nil for requests that are no operation.
func operationOf(request any) *nodev1.OperateRequest {
	if wrapped, ok := request.(*adminv1.OperateRequest); ok {
		return wrapped.GetOperation()
	}
	operation, _ := request.(*nodev1.OperateRequest)
	return operation
}

// forwardActor makes the calls of an action's handler name its caller, so that nodes record who acted, and not only the router.
func forwardActor(ctx context.Context, attempt Record) context.Context {
	actor := attempt.Who
	if actor == "" {
		host, _, _ := net.SplitHostPort(attempt.Peer)
		actor = strings.TrimSpace(attempt.Actor + " (not authenticated, from " + host + ")")
	}
	return metadata.AppendToOutgoingContext(ctx, actorHeader, actor)
}
