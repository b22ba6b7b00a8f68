package receive

import (
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/collectors"
)

// The metric labels distinguish overload from other failures, and the AddBlock calls of skerry rebuild from those of
// segment-writers. Alerts depend on both distinctions.
func TestLabelsOfCalls(t *testing.T) {
	const add, query = "/metastore.v1.IndexService/AddBlock", "/metastore.v1.MetadataQueryService/QueryMetadata"
	m := newCallMetrics(new(collectors.Set))
	m.ended.Reset()
	m.observe(metadata.NewIncomingContext(t.Context(), metadata.Pairs(RestoreHeader, "1")), add, nil, 1)
	m.observe(t.Context(), add, status.Error(codes.Unavailable, "gave up"), 1)
	m.observe(t.Context(), query, NewPublicGuard(Bounds{}, nil).limits.reads.enter(t.Context(), "a"), 1)
	m.observe(t.Context(), "/grpc.health.v1.Health/Check", nil, 1)
	for labels, want := range map[[2]string]bool{{"RestoreBlock", "OK"}: true, {"AddBlock", "Unavailable"}: true,
		{"QueryMetadata", "Overloaded"}: true, {"Check", "OK"}: false} {
		if counted := m.ended.DeleteLabelValues(labels[:]...); counted != want {
			t.Errorf("%v: counted is %v", labels, counted)
		}
	}
}
