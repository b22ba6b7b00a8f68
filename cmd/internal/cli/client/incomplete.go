package client

import (
	"context"
	"fmt"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/internal/partial"
)

// Incomplete reports whether any response had operation.IncompleteTrailer. Only a client that was created by Flags tracks this.
func (c *Client) Incomplete() bool { return c.incomplete != nil && c.incomplete.Load() }

// WarnIfIncomplete writes a warning if any response had operation.IncompleteTrailer, or was partial.
func (c *Client) WarnIfIncomplete(w io.Writer) {
	if c.Incomplete() {
		fmt.Fprintln(w, "warning:", operation.IncompleteText)
	}
	if c.partial != nil && c.partial.Load() != nil {
		fmt.Fprintf(w, "warning: %s; see: skerry doctor\n", *c.partial.Load())
	}
}

func (c *Client) noteIncomplete(ctx context.Context, method string, request, response any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	options ...grpc.CallOption,
) error {
	var trailer metadata.MD
	err := invoke(ctx, method, request, response, conn, append([]grpc.CallOption{grpc.Trailer(&trailer)}, options...)...)
	if c.incomplete != nil && len(trailer[operation.IncompleteTrailer]) > 0 {
		c.incomplete.Store(true)
	}
	if warning := partial.Warning(trailer); warning != "" && c.partial != nil {
		c.partial.Store(&warning)
	}
	return err
}
