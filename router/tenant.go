package router

import (
	"context"
	"slices"
	"sync"
	"unicode/utf8"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/merge"
)

const (
	// DeletedUntilTrailer is the gRPC trailer in which DeleteTenant returns the time, in UTC, up to which it deleted data.
	DeletedUntilTrailer = "skerry-deleted-until"
	// UnrecordedTrailer is the trailer in which DeleteTenant says why it has written no record into the bucket.
	UnrecordedTrailer  = "skerry-unrecorded"
	deletedUntilFormat = "2006-01-02T15:04:05.000Z"
)

type tenantService struct {
	metastorev1.UnimplementedTenantServiceServer
	router *Router
}

// GetTenants lists the tenants that have blocks, or datasets in segments.
func (s *tenantService) GetTenants(ctx context.Context, _ *metastorev1.GetTenantsRequest) (*metastorev1.GetTenantsResponse, error) {
	var (
		mu      sync.Mutex
		tenants []string
		size    = merge.NewSize(s.router.options.MaxAnswerBytes)
	)
	// Read streams first and tenants second, so that no tenant is missed. Between the two reads, a tenant's data may move from a
	// stream to the tenant's group, but never the other way.
	phases := [][]fanout.Span{{fanout.AllStreams()}, {fanout.AllTenants()}, nil}
	next := func() ([]fanout.Span, error) {
		phases = phases[1:]
		return phases[0], nil
	}
	err := s.router.fanout.Rounds(ctx, fanout.GetTenantsCall, s.router.options.QueryBudget, phases[0], nil, next,
		func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
			answer, err := node.ListTenants(ctx, &nodev1.ListTenantsRequest{GroupId: p.Group, Ranges: p.Refs})
			return func() error {
				mu.Lock()
				defer mu.Unlock()
				tenants = append(tenants, answer.GetTenants()...)
				return size.Add(answer.SizeVT())
			}, err
		})
	if err != nil {
		return nil, err
	}
	slices.Sort(tenants)
	tenants = slices.DeleteFunc(slices.Compact(tenants), func(tenant string) bool { return tenant == "" })
	return &metastorev1.GetTenantsResponse{TenantIds: tenants}, nil
}

// GetTenant returns the time range of a tenant's data. The stats are always set, and are zero for an unknown tenant. For the empty
// tenant id, it returns the time range of the segments, which have no tenant of their own.
//
// It leaves out the streams of lost groups whatever the settings. Pyroscope's own metastore ignores segments here, and a
// query-frontend that also reads v1 data hides all v2 data if this call fails.
func (s *tenantService) GetTenant(ctx context.Context, request *metastorev1.GetTenantRequest) (*metastorev1.GetTenantResponse, error) {
	tenant := request.GetTenantId()
	if !utf8.ValidString(tenant) {
		return nil, status.Error(codes.InvalidArgument, "tenant_id is not UTF-8")
	}
	spans := []fanout.Span{fanout.AllStreams()}
	if tenant != "" {
		spans = append(spans, fanout.TenantSpan(tenant))
	}
	found := new(merge.Stats)
	plan := planOf(ctx, spans)
	plan.Partial = !wantsComplete(ctx)
	leftOut, err := s.router.reader.ReadPartly(ctx, fanout.GetTenantCall, s.router.options.QueryBudget, plan, nil, found,
		func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
			answer, err := node.TenantStats(ctx, &nodev1.TenantStatsRequest{GroupId: p.Group, Ranges: p.Refs, Tenant: tenant})
			return func() error { return found.Add(answer) }, err
		})
	if err != nil {
		return nil, err
	}
	markPartial(ctx, leftOut)
	return &metastorev1.GetTenantResponse{Stats: found.Answer()}, nil
}

// DeleteTenant deletes the data that the tenant has stored up to now. The deletion time comes from a node whose clock agrees with a
// majority, and is returned in DeletedUntilTrailer. The call returns once no query can find the data. The deletion also hides the
// tenant's datasets in segments that arrive later, if the segment's creation time (by its writer's clock) is before the deletion
// time.
//
// After an error the nodes complete a deletion that has begun, and a retry deletes up to its own time.
// Refusals use INVALID_ARGUMENT, the only code that clients do not retry.
func (s *tenantService) DeleteTenant(ctx context.Context, request *metastorev1.DeleteTenantRequest) (*metastorev1.DeleteTenantResponse, error) {
	tenant := request.GetTenantId()
	switch {
	case !s.router.options.AllowTenantDeletion:
		return nil, status.Error(codes.InvalidArgument,
			"tenant deletion is disabled on this router, because it is irreversible: send the request to a router that runs with -tenants.allow-delete")
	case tenant == "":
		return nil, status.Error(codes.InvalidArgument, "tenant_id is required")
	case !utf8.ValidString(tenant) || len(tenant) > metastorev1.MaxTenantBytes:
		return nil, status.Errorf(codes.InvalidArgument, "tenant_id has %d bytes; it must be valid UTF-8 and have at most %d bytes",
			len(tenant), metastorev1.MaxTenantBytes)
	}
	if err := s.router.admin.CheckNotRestoring(ctx, fanout.DeleteTenantCall); err != nil {
		return nil, err
	}
	now, err := s.router.fanout.Now(ctx, s.router.options.QueryBudget/2)
	if err != nil {
		return nil, err
	}
	unrecorded, err := s.router.admin.Delete(ctx, &raftlogv1.DeletedService{Tenant: tenant, Until: uint64(now.UnixMilli())}, false)
	if err != nil {
		return nil, err
	}
	trailer := metadata.Pairs(DeletedUntilTrailer, now.UTC().Format(deletedUntilFormat))
	if unrecorded != "" {
		trailer.Set(UnrecordedTrailer, unrecorded)
	}
	_ = grpc.SetTrailer(ctx, trailer) // SetTrailer fails only outside a gRPC call, where trailers are not read.
	return &metastorev1.DeleteTenantResponse{}, nil
}
