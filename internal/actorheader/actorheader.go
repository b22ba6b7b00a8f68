// Package actorheader names the gRPC header in which Skerry's commands say who runs them.
package actorheader

import (
	"context"
	"strings"

	"google.golang.org/grpc/metadata"
)

// Name is the header's name. Pyroscope's components never send it.
const Name = "skerry-actor-bin"

// IsSet reports whether an incoming call is that of a command.
func IsSet(ctx context.Context) bool { return len(metadata.ValueFromIncomingContext(ctx, Name)) > 0 }

// ordererName is the header in which a router tells a node who has ordered a deletion. It is no field of the request,
// because a node refuses a deletion with a field that its release does not know.
const ordererName = "skerry-orderer-bin"

// WithOrderer passes on the caller whom the router's audit log has named.
func WithOrderer(ctx context.Context) context.Context {
	outgoing, _ := metadata.FromOutgoingContext(ctx)
	return metadata.AppendToOutgoingContext(ctx, ordererName, strings.Join(outgoing.Get(Name), ", "))
}

// Orderer returns the name that WithOrderer has passed on, or "". A router in the node's own process calls it directly,
// so the header is then still an outgoing one.
func Orderer(ctx context.Context) string {
	outgoing, _ := metadata.FromOutgoingContext(ctx)
	names := outgoing.Get(ordererName)
	if len(names) == 0 {
		names = metadata.ValueFromIncomingContext(ctx, ordererName)
	}
	return strings.Join(names, ", ")
}
