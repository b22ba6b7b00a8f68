package client

import (
	"context"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// IncompleteTrailer is in each response of a server whose index was restored, and has not caught up with the bucket.
const IncompleteTrailer = "skerry-incomplete"

// IncompleteText says what that means.
const IncompleteText = "results are incomplete: the index was restored, and has not caught up with the bucket; see: skerry doctor"

// Incomplete reports whether a response has had IncompleteTrailer. Only a client that was made by Flags keeps track.
func (c *Client) Incomplete() bool { return c.incomplete != nil && c.incomplete.Load() }

// WarnIfIncomplete writes a warning if Incomplete.
func (c *Client) WarnIfIncomplete(w io.Writer) {
	if c.Incomplete() {
		fmt.Fprintln(w, "warning:", IncompleteText)
	}
}

func (c *Client) noteIncomplete(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption,
) error {
	var trailer metadata.MD
	err := invoke(ctx, method, request, response, conn, append([]grpc.CallOption{grpc.Trailer(&trailer)}, options...)...)
	if c.incomplete != nil && len(trailer[IncompleteTrailer]) > 0 {
		c.incomplete.Store(true)
	}
	return err
}
