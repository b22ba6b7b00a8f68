package router

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// healthService is gRPC's health service, except that its watch streams end when the router drains. Otherwise a watch would last as
// long as its client and delay every shutdown.
type healthService struct {
	*health.Server
	draining context.Context
	// drain ends all current watches, and makes later ones end at once.
	drain context.CancelFunc
}

func newHealthService() *healthService {
	draining, drain := context.WithCancel(context.Background())
	return &healthService{Server: health.NewServer(), draining: draining, drain: drain}
}

func (s *healthService) Watch(request *healthv1.HealthCheckRequest, stream grpc.ServerStreamingServer[healthv1.HealthCheckResponse]) error {
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	defer context.AfterFunc(s.draining, cancel)()
	err := s.Server.Watch(request, endingStream{stream, ctx})
	if stream.Context().Err() == nil && ctx.Err() != nil {
		return status.Error(codes.Unavailable, "the router is shutting down")
	}
	return err
}

type endingStream struct {
	grpc.ServerStreamingServer[healthv1.HealthCheckResponse]
	ctx context.Context
}

func (s endingStream) Context() context.Context { return s.ctx }
