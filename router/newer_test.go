package router

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding/gzip"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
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

// This test covers the invariant "A second metastore is never ready". The refusals must not look like an outage of the router.
func TestProbesOfAnotherMetastore(t *testing.T) {
	r := newFakeCluster(t, 1, 1, 1).start(t, Options{})
	client := raftnode.NewRaftNodeServiceClient(public(t, r, Options{}, nil))
	for calls := 1; calls <= probeCalls; calls++ {
		_, err := client.ReadIndex(t.Context(), &raftnode.ReadIndexRequest{})
		if got := wantCode(t, err, codes.InvalidArgument).Message(); !strings.Contains(got, "-target=distributor,") {
			t.Errorf("the refusal does not say what to do: %s", got)
		}
		report := r.CallFailures()
		if (report.GetOtherMetastore() != "") != (calls == probeCalls) || report.GetQueries().GetFailed() > 0 {
			t.Errorf("after %d calls: %v", calls, report)
		}
	}
}

func TestOtherMetastoreIsForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var probes readinessCalls
		for range probeCalls {
			probes.note(t.Context())
		}
		before := probes.caller()
		time.Sleep(probeGap + time.Second)
		after := probes.caller()
		probes.note(t.Context())
		if before == "" || after != "" || probes.caller() != "" {
			t.Errorf("the caller is %q, after a pause %q, and after one more call %q", before, after, probes.caller())
		}
	})
}

func TestClientCertificatesAreReported(t *testing.T) {
	r := newFakeCluster(t, 1, 1, 1).start(t, Options{})
	r.SetClientCertificates(func() []*nodev1.ClientCertificate { return []*nodev1.ClientCertificate{{}} })
	if got := r.CallFailures().GetClientCertificates(); len(got) != 1 {
		t.Errorf("the router reports the certificates %v", got)
	}
}

func TestIgnoredAddHasATrailer(t *testing.T) {
	for reason, want := range map[string][]string{"": nil, "it was compacted": {"it was compacted"}} {
		c := newFakeCluster(t, 1, 1, 1)
		c.ignored = reason
		client := metastorev1.NewIndexServiceClient(public(t, c.start(t, Options{}), Options{}, nil))
		var trailer metadata.MD
		_, err := client.AddBlock(t.Context(), &metastorev1.AddBlockRequest{Block: newBlock("", 1, 1)}, grpc.Trailer(&trailer))
		if err != nil || !slices.Equal(trailer[IgnoredTrailer], want) {
			t.Errorf("got %v and the trailer %v, want %q", err, trailer, want)
		}
	}
}

func TestDeleteDatasetsNeedsTheFlag(t *testing.T) {
	client := metastorev1.CompactionOperatorClient{Conn: public(t, newFakeCluster(t, 1, 1, 1).start(t, Options{}), Options{}, nil)}
	_, err := client.DeleteDatasets(t.Context(), &metastorev1.DeleteDatasetsRequest{})
	if got := wantCode(t, err, codes.InvalidArgument).Message(); !strings.Contains(got, "-tenants.allow-delete") {
		t.Error(got)
	}
}

// withUnknown adds fields with these numbers to a message.
func withUnknown[M proto.Message](message M, numbers ...protowire.Number) M {
	var fields []byte
	for _, number := range numbers {
		fields = protowire.AppendString(protowire.AppendTag(fields, number, protowire.BytesType), "new")
	}
	message.ProtoReflect().SetUnknown(fields)
	return message
}

// unknownFields returns the router's report.
func unknownFields(r *Router) (all []string) {
	for _, f := range r.CallFailures().GetUnknownFields() {
		all = append(all, f.GetMethod()+" "+f.GetField()+" "+f.GetClient())
	}
	return all
}

// This test covers the invariant no-field-is-dropped-silently.
func TestUnknownFieldsAreReported(t *testing.T) {
	registry := prometheus.NewRegistry()
	r := newFakeCluster(t, 1, 1, 1).start(t, Options{})
	registry.MustRegister(r.requests.Collectors()...)
	conn := public(t, r, Options{}, nil)
	query := func() *metastorev1.QueryMetadataRequest {
		return &metastorev1.QueryMetadataRequest{TenantId: []string{"a"}, Query: "{}", ShardSelector: "{}"}
	}
	send := func(route string, request proto.Message, options ...grpc.CallOption) {
		t.Helper()
		if err := conn.Invoke(t.Context(), route, request, &emptypb.Empty{}, options...); err != nil {
			t.Fatalf("%s: %v", route, err)
		}
	}
	const (
		add  = metastorev1.IndexService_AddBlock_FullMethodName
		ask  = metastorev1.MetadataQueryService_QueryMetadata_FullMethodName
		poll = metastorev1.CompactionService_PollCompactionJobs_FullMethodName
	)
	send(ask, query())
	send(add, &metastorev1.AddBlockRequest{Block: newBlock("", 1, 1)})
	send(poll, &metastorev1.PollCompactionJobsRequest{JobCapacity: 1})
	// The other APIs are not Pyroscope's. A newer command, node or probe may always send more.
	send(healthv1.Health_Check_FullMethodName, withUnknown(&healthv1.HealthCheckRequest{}, 99))
	if got := unknownFields(r); got != nil {
		t.Fatalf("ordinary requests are reported: %q", got)
	}

	send(ask, withUnknown(query(), 7, 1000))
	send(ask, withUnknown(query(), 7), grpc.UseCompressor(gzip.Name))
	block := withUnknown(newBlock("", 1, 2), 13)
	block.Datasets = nil
	for range 20 {
		block.Datasets = append(block.Datasets, withUnknown(&metastorev1.Dataset{}, 10))
	}
	send(add, &metastorev1.AddBlockRequest{Block: block})
	update := withUnknown(&metastorev1.CompactionJobStatusUpdate{Name: "job"}, 5)
	send(poll, &metastorev1.PollCompactionJobsRequest{StatusUpdates: []*metastorev1.CompactionJobStatusUpdate{update}})
	// The new field may be why a request looks invalid.
	err := conn.Invoke(t.Context(), add, withUnknown(&metastorev1.AddBlockRequest{}, 2), &emptypb.Empty{})
	wantCode(t, err, codes.InvalidArgument)
	want := []string{
		"AddBlock AddBlockRequest.2 127.0.0.1",
		"AddBlock BlockMeta.13 127.0.0.1",
		"AddBlock Dataset.10 127.0.0.1",
		"PollCompactionJobs CompactionJobStatusUpdate.5 127.0.0.1",
		"QueryMetadata QueryMetadataRequest.1000 127.0.0.1",
		"QueryMetadata QueryMetadataRequest.7 127.0.0.1",
	}
	if got := unknownFields(r); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}

	for number := range protowire.Number(50) {
		send(ask, withUnknown(query(), 100+number))
	}
	if got := unknownFields(r); len(got) != 21 || !slices.Contains(got, "QueryMetadata other 127.0.0.1") {
		t.Errorf("after 50 more fields: %q", got)
	}
	for field, want := range map[string]float64{"QueryMetadataRequest.7": 2, "Dataset.10": 1, "other": 36} {
		if got := counter(t, registry, "skerry_router_unknown_fields_total", "field", field); got != want {
			t.Errorf("%s is counted %v times, want %v", field, got, want)
		}
	}
}
