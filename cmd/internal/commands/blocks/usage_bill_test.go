package blocks

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// billConn is a fake server with one group that counts four objects a second, and that has no tenant's statistics.
type billConn struct {
	grpc.ClientConnInterface
	parts map[string]float64
}

func (b billConn) Invoke(_ context.Context, _ string, _, answer any, _ ...grpc.CallOption) error {
	response, ok := answer.(*adminv1.CompactionStatusResponse)
	if !ok {
		return status.Error(codes.Unavailable, "no quorum")
	}
	response.Groups = []*adminv1.GroupCompaction{
		{GroupId: 2, Status: &nodev1.CompactionStatusResponse{ObjectsPerSecond: new(4.0), ObjectsByTenant: b.parts}},
	}
	return nil
}

func TestRowsOfTheBillAddUp(t *testing.T) {
	const gib, year = 1 << 30, int64(365 * 24 * time.Hour)
	limited := &nodev1.TenantSize{Tenant: "=1+1", Blocks: 2, ObjectBytes: 2 * gib, RecentBytes: gib, SizeLimit: 8 * gib, Retention: new(year)}
	young := &nodev1.TenantSize{Tenant: "young", Blocks: 1, ObjectBytes: gib, RecentBytes: gib, Retention: new(year)}
	parts := map[string]float64{"=1+1": 1, "young": 2, "deleted": 1, "long-gone": 1e-30}
	for _, test := range []struct {
		tenant string
		sizes  []*nodev1.TenantSize
		parts  map[string]float64
		want   []string
	}{
		{"", []*nodev1.TenantSize{limited, young}, parts, []string{
			"SETTLES AT SETTLED COST PUTS/MONTH REQUEST COST\n", "8.0 GiB 4.0000 2,592,000 2.5920\nyoung", "unknown - 5,184,000 5.1840\n",
			"deleted 0 0 B 0 B 0.0000 - - - - - 2,592,000 2.5920\n\ntotal", "requests: 10,368,000 PUTs",
		}},
		{"=1+1", []*nodev1.TenantSize{limited}, parts, []string{
			"2.5920\n\ntotal", "settles at: 8.0 GiB, costing 4.0000 USD", "requests: 2,592,000 PUTs",
		}},
	} {
		c, conn := &client.Client{Timeout: time.Minute}, billConn{parts: test.parts}
		view := newUsageView(test.sizes, &nodev1.TenantSize{}, "tenant", new(0.5))
		view.addOutlook(t.Context(), c, conn)
		view.addRequests(t.Context(), c, conn, test.tenant, usage.RequestPrices{Put: 1})
		var out, got strings.Builder
		if err := view.write(&out); err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(out.String()) {
			got.WriteString(strings.Join(strings.Fields(line), " ") + "\n")
		}
		for _, want := range test.want {
			if !strings.Contains(got.String(), want) {
				t.Errorf("%q is missing:\n%s", want, &out)
			}
		}
	}
}
