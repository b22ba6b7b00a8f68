// Package partial has what routers and clients exchange about a partial response, which leaves out the streams of
// groups that have lost their majority.
package partial

import (
	"context"
	"strings"

	"google.golang.org/grpc/metadata"
)

const (
	// Trailer marks a partial response. It has one value for each group that was left out: the group's id.
	Trailer = "skerry-partial"
	// RefuseHeader, set to "1", makes a call fail instead of returning a partial response.
	RefuseHeader = "skerry-complete"
)

// Refuse returns a context whose calls get no partial response. Whatever copies, checks or deletes data must use it.
func Refuse(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, RefuseHeader, "1")
}

// Warning says what a response with the given trailer may lack. It returns "" for a complete response.
func Warning(trailer metadata.MD) string {
	groups := trailer.Get(Trailer)
	if len(groups) == 0 {
		return ""
	}
	return "the result is partial, because it leaves out the streams of group " + strings.Join(groups, " and group ") +
		": it may lack the profiles of their shards since shortly before the outage"
}
