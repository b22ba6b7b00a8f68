package client

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// timedAdmin is the admin client of a usage.Count. It applies the client's timeout to each call, and adds advice to errors.
type timedAdmin struct {
	client *Client
	adminv1.AdminServiceClient
}

func (a timedAdmin) ClusterState(ctx context.Context, request *adminv1.ClusterStateRequest, _ ...grpc.CallOption) (*adminv1.ClusterStateResponse, error) {
	return Call(ctx, a.client, a.AdminServiceClient.ClusterState, request)
}

// ListTenantSizes retries for half of the timeout, so that an election or one slow page does not fail the whole count.
func (a timedAdmin) ListTenantSizes(ctx context.Context, request *nodev1.TenantSizesRequest, _ ...grpc.CallOption) (*nodev1.TenantSizesResponse, error) {
	retried := func(ctx context.Context, request *nodev1.TenantSizesRequest, _ ...grpc.CallOption) (page *nodev1.TenantSizesResponse, err error) {
		err = retry.Transient(ctx, a.client.Timeout/2, func() error {
			page, err = a.AdminServiceClient.ListTenantSizes(ctx, request)
			return err
		})
		return page, err
	}
	return Call(ctx, a.client, retried, request)
}

// ReadUsage reads the tenants' sizes into a usage.Count. It returns an error if any are missing.
func (c *Client) ReadUsage(ctx context.Context, conn grpc.ClientConnInterface, count *usage.Count) error {
	count.Limit = 1 << 30 // about four million rows
	count.Admin = timedAdmin{c, adminv1.NewAdminServiceClient(conn)}
	response, err := count.Admin.ClusterState(ctx, &adminv1.ClusterStateRequest{})
	if err == nil {
		err = cmp.Or(count.Read(ctx, response.GetState().GetMap().GetRanges())...)
	}
	if err == nil && count.Truncated() {
		return fmt.Errorf("the rows take more than %d MiB: count one tenant at a time with -tenant, or not by service", count.Limit>>20)
	}
	return err
}
