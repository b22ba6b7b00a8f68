package audit

import (
	"context"
	"net"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/internal/actorheader"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// actorHeader names the person on whose behalf a call is made. CLI commands send their user name, and routers forward their
// caller's name to nodes. The -bin suffix lets gRPC carry non-ASCII names.
const actorHeader = actorheader.Name

// reasonHeader carries the flag -reason of a command.
const reasonHeader = "skerry-reason-bin"

const actorBytesMax = 256

// ActingFor returns an interceptor that names an actor and a reason in each call, for the audit log of the server.
func ActingFor(actor, reason string) grpc.UnaryClientInterceptor {
	return func(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker, options ...grpc.CallOption) error {
		ctx = metadata.AppendToOutgoingContext(ctx, actorHeader, actor, reasonHeader, shorten(reason, messageBytesMax))
		return invoke(ctx, method, request, response, conn, options...)
	}
}

// claimed returns what the caller says about a call: the text from its request, or else the one from a header.
func claimed(ctx context.Context, text, header string, bytesMax int) string {
	if named := metadata.ValueFromIncomingContext(ctx, header); text == "" && len(named) > 0 {
		text = named[0]
	}
	return shorten(strings.ToValidUTF8(text, "?"), bytesMax)
}

// operationOf returns the OperateRequest in a request, or nil for other kinds of request.
func operationOf(request any) *nodev1.OperateRequest {
	if wrapped, ok := request.(*adminv1.OperateRequest); ok {
		return wrapped.GetOperation()
	}
	operation, _ := request.(*nodev1.OperateRequest)
	return operation
}

// forwardActor adds the caller's name to the handler's outgoing calls, so that nodes record the operator and not just the router.
func forwardActor(ctx context.Context, attempt Record) context.Context {
	actor := attempt.Who
	if actor == "" {
		host, _, _ := net.SplitHostPort(attempt.Peer)
		actor = strings.TrimSpace(attempt.Actor + " (not authenticated, from " + host + ")")
	}
	return metadata.AppendToOutgoingContext(ctx, actorHeader, actor, reasonHeader, attempt.Why)
}
