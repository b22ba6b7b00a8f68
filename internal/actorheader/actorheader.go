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

// Forwarded returns the caller whom the audit log has named for a handler's outgoing calls, or "".
func Forwarded(ctx context.Context) string {
	outgoing, _ := metadata.FromOutgoingContext(ctx)
	return strings.Join(outgoing.Get(Name), ", ")
}
