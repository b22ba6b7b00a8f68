package server

import (
	"context"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/cli/client"
)

// incomplete reports whether the index was restored, and has not caught up with the bucket.
func (s *server) incomplete() bool { return s.routerMap().GetCluster().GetRestoration().Open() }

// markIncomplete is an interceptor. It lets callers know of an open restore even if they may not use the operators' API.
func (s *server) markIncomplete(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	// The first map may arrive, and the restore may end, while the call is served.
	before := s.incomplete()
	response, err := handler(ctx, request)
	if before || s.incomplete() {
		_ = grpc.SetTrailer(ctx, metadata.Pairs(client.IncompleteTrailer, "1")) // fails only if the caller has gone
	}
	return response, err
}

// describeIndex needs the router.
func (s *server) describeIndex() {
	s.metrics.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "skerry_index_incomplete",
		Help: "1 from a restore or recovery until the index has caught up with the bucket. Results of queries are incomplete meanwhile.",
	}, func() float64 {
		if s.incomplete() {
			return 1
		}
		return 0
	}))
}
