package server

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
)

// incomplete reports whether the index was restored, and has not caught up with the bucket.
func (s *server) incomplete() bool { return s.routerMap().GetCluster().GetRestoration().Open() }

// markIncomplete is an interceptor that adds a trailer to responses while a restore is unfinished. It tells callers that cannot
// use the admin API that the index is incomplete.
func (s *server) markIncomplete(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (any, error) {
	// Check both before and after the call, because the first range map may arrive, or the restore may end, during the call.
	before := s.incomplete()
	response, err := handler(ctx, request)
	if before || s.incomplete() {
		_ = grpc.SetTrailer(ctx, metadata.Pairs(operation.IncompleteTrailer, "1")) // fails only if the caller has gone
	}
	return response, err
}

// describeIndex registers the metric skerry_index_incomplete. The router must exist.
func (s *server) describeIndex() {
	s.gaugeFunc("skerry_index_incomplete",
		"1 after a restore or recovery, until the index has been reconciled with the bucket. Query results are incomplete meanwhile.",
		func() float64 {
			if s.incomplete() {
				return 1
			}
			return 0
		})
}
