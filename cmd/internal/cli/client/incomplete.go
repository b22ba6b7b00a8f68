package client

import (
	"context"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// IncompleteTrailer is the trailer that a server sets on each response while its restored index has not caught up with the bucket.
const IncompleteTrailer = "skerry-incomplete"

// IncompleteText explains IncompleteTrailer to the user.
const IncompleteText = "results are incomplete: the index was restored, and has not caught up with the bucket; see: skerry doctor"

// Incomplete reports whether any response had IncompleteTrailer. Only a client that was created by Flags tracks this.
func (c *Client) Incomplete() bool { return c.incomplete != nil && c.incomplete.Load() }

// WarnIfIncomplete writes a warning if any response had IncompleteTrailer.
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
