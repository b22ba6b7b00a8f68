package client

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/security/access"
	"github.com/skerrydb/skerry/cmd/internal/security/audit"
	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

// noteEffects is an interceptor that records what a call of a changing command may have done.
func (c *Client) noteEffects(ctx context.Context, method string, request, response any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	var server peer.Peer
	err := invoke(ctx, method, request, response, conn, append(slices.Clip(options), grpc.Peer(&server))...)
	effects := cli.EffectsOf(ctx)
	if effects == nil {
		return err
	}
	if status.Code(err) == codes.Canceled && server.Addr == nil {
		return err // The call was cancelled before it had a connection, so it has changed nothing.
	}
	effects.Outage.Store(new(c.outage))
	if failed := (&Error{Status: status.Convert(err)}); failed.Unsent() {
		effects.Refused.Store(true)
		return err
	}
	if role, _ := access.MethodRole(method); role != access.Read && role != access.Open && !audit.IsDryRun(request) {
		effects.Sent.Store(true)
	}
	if retry.IsTransient(err) {
		effects.Troubled.Store(true)
	}
	return err
}

// outage returns the cause of an outage that keeps changes from committing, or "".
func (c *Client) outage(ctx context.Context) string {
	brief := *c
	brief.Timeout = 4 * time.Second
	response, _ := AskAdmin(ctx, &brief, adminv1.AdminServiceClient.ClusterState, &adminv1.ClusterStateRequest{})
	cause := ""
	for _, f := range response.GetState().GetFindings() {
		switch f.GetCode() {
		case findingcode.DiskFull:
			return "the disk of " + f.GetSubject() + " is full"
		case findingcode.NoQuorum:
			cause = "there is no quorum in " + f.GetSubject()
			if response.GetState().GetLeaderNodeId() == "" {
				cause += ", and the directory group has no leader"
			}
		}
	}
	return cause
}
