// Package actorheader names the gRPC header in which Skerry's commands say who runs them.
package actorheader

import (
	"context"

	"google.golang.org/grpc/metadata"
)

// Name is the header's name. Pyroscope's components never send it.
const Name = "skerry-actor-bin"

// IsSet reports whether an incoming call is that of a command.
func IsSet(ctx context.Context) bool { return len(metadata.ValueFromIncomingContext(ctx, Name)) > 0 }
