package router

import (
	"fmt"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"google.golang.org/grpc/codes"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/raftnode"
)

func TestUnknownMethodsAreCounted(t *testing.T) {
	registry := prometheus.NewRegistry()
	conn := public(t, newFakeCluster(t, 1, 1, 1).start(t, Options{}), Options{}, registry)
	for i := range 50 {
		err := conn.Invoke(t.Context(), fmt.Sprint("/metastore.v1.IndexService/New", i), &raftnode.ReadIndexRequest{}, &raftnode.ReadIndexResponse{})
		if got := wantCode(t, err, codes.Unimplemented).Message(); got != fmt.Sprintf("unknown method New%d for service metastore.v1.IndexService", i) {
			t.Fatal(got)
		}
	}
	routes, err := testutil.GatherAndCount(registry, "pyroscope_request_duration_seconds")
	if calls := counter(t, registry, "skerry_server_calls_total", "call", "New3"); calls != 1 || routes != 21 || err != nil {
		t.Errorf("%v calls, %d routes, %v", calls, routes, err)
	}
}

func TestProbesOfAnotherMetastore(t *testing.T) {
	r := newFakeCluster(t, 1, 1, 1).start(t, Options{})
	client := raftnode.NewRaftNodeServiceClient(public(t, r, Options{}, nil))
	for calls := 1; calls <= probeCalls; calls++ {
		_, err := client.ReadIndex(t.Context(), &raftnode.ReadIndexRequest{})
		if host := r.CallFailures().GetOtherMetastore(); err != nil || (host != "") != (calls == probeCalls) {
			t.Errorf("after %d calls: %q, %v", calls, host, err)
		}
	}
}

func TestDeleteDatasetsNeedsTheFlag(t *testing.T) {
	client := metastorev1.CompactionOperatorClient{Conn: public(t, newFakeCluster(t, 1, 1, 1).start(t, Options{}), Options{}, nil)}
	_, err := client.DeleteDatasets(t.Context(), &metastorev1.DeleteDatasetsRequest{DryRun: true})
	if got := wantCode(t, err, codes.InvalidArgument).Message(); !strings.Contains(got, "-tenants.allow-delete") {
		t.Error(got)
	}
}
