package blocks

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/internal/retry"
)

const (
	// tenantDeletionTimeout replaces the default of -timeout, because a tenant with millions of blocks takes longer.
	tenantDeletionTimeout = 5 * time.Minute
	progressInterval      = 2 * time.Second
)

// showBlocksLeft shows how many blocks a tenant has, until the returned function is called.
func showBlocksLeft(ctx context.Context, std cli.Streams, c *client.Client, conn *grpc.ClientConn, tenant string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		line := cli.ProgressLine{Std: std, Lines: 5 * progressInterval}
		defer line.Clear()
		for retry.Pause(ctx, progressInterval) {
			count := &usage.Count{Tenant: tenant}
			// A caller may be allowed to delete tenants, but not to count their blocks.
			if err := c.ReadUsage(ctx, conn, count); err == nil {
				line.Write(fmt.Sprintf("deleting %s: %s left", output.OneLine(tenant), output.Plural(count.Total.Blocks, "block")))
			} else if ctx.Err() == nil {
				line.Write("deleting " + output.OneLine(tenant))
			}
		}
	}()
	return func() {
		cancel()
		<-stopped
	}
}
