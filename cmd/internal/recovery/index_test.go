package recovery

import (
	"context"
	"math"
	"testing"
	"time"

	"google.golang.org/grpc"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// extremeTimes is a fake cluster whose blocks have extremely early and extremely late timestamps.
type extremeTimes struct {
	metastorev1.TenantServiceClient
	metastorev1.MetadataQueryServiceClient
	asked int
	found map[int64]int
}

func (w *extremeTimes) GetTenant(context.Context, *metastorev1.GetTenantRequest, ...grpc.CallOption) (*metastorev1.GetTenantResponse, error) {
	return &metastorev1.GetTenantResponse{Stats: &metastorev1.TenantStats{DataIngested: true, OldestProfileTime: math.MinInt64,
		NewestProfileTime: math.MaxInt64}}, nil
}

func (w *extremeTimes) QueryMetadata(ctx context.Context, request *metastorev1.QueryMetadataRequest,
	_ ...grpc.CallOption) (*metastorev1.QueryMetadataResponse, error) {
	w.asked++
	for at := range w.found {
		if request.GetStartTime() <= at && at <= request.GetEndTime() {
			w.found[at]++
		}
	}
	return &metastorev1.QueryMetadataResponse{}, ctx.Err()
}

// Writers choose the timestamps, so the scan must handle the whole range of int64.
func TestBlocksOfAllTimes(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	cluster := &extremeTimes{found: map[int64]int{math.MinInt64: 0, -1: 0, 0: 0, time.Now().UnixMilli(): 0, math.MaxInt64: 0}}
	index := &Index{client: &Client{Timeout: time.Minute}, queries: cluster, tenants: cluster, tenant: "acme"}
	for _, err := range index.Blocks(ctx) {
		if err != nil {
			t.Fatal(err)
		}
	}
	for at, times := range cluster.found {
		if times != 1 {
			t.Errorf("%d was asked for %d times", at, times)
		}
	}
	if cluster.asked > 100 {
		t.Errorf("%d queries", cluster.asked)
	}
}
