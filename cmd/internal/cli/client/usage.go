package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/tenantinfo"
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

// Identify finds out a tenant's state and settings within the client's timeout.
func (c *Client) Identify(ctx context.Context, conn grpc.ClientConnInterface, tenant string) *tenantinfo.Identity {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	return tenantinfo.Identify(ctx, conn, tenant)
}

// WhyNoUsage says why a tenant has no compacted blocks, or returns "" if all its data is in segments. An unknown name is an error.
func (c *Client) WhyNoUsage(ctx context.Context, conn grpc.ClientConnInterface, tenant string) (string, error) {
	t := c.Identify(ctx, conn, tenant)
	switch t.State {
	case tenantinfo.Active:
		return "", nil
	case tenantinfo.Unknown:
		return "", errors.New(t.Summary())
	case "":
		missing := c.Missing(ctx, t)
		if t.Stats == nil {
			return "", missing
		}
		if missing != nil {
			return "", fmt.Errorf("%s; %w", t.Summary(), missing)
		}
		return "", errors.New(t.Summary())
	}
	return t.Summary(), nil
}

// Missing returns an error that names the facts of a tenant that could not be read, or nil.
func (c *Client) Missing(ctx context.Context, t *tenantinfo.Identity) error {
	if ctx.Err() != nil {
		return ErrInterrupted
	}
	var missing []string
	for _, m := range t.Missing {
		if s, ok := status.FromError(m.Err); ok {
			m.Err = &Error{Addr: c.Addr, Timeout: c.Timeout, Status: s}
		}
		if t.Stats == nil && len(t.Settings) == 0 { // Nothing could be read, which has one cause.
			return m.Err
		}
		missing = append(missing, m.What+": "+m.Err.Error())
	}
	if len(missing) == 0 {
		return nil
	}
	return errors.New(strings.Join(missing, "; "))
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
