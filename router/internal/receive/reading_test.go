package receive

import (
	"bytes"
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/health"
	healthv1 "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

const (
	mib        = 1 << 20
	addRoute   = metastorev1.IndexService_AddBlock_FullMethodName
	queryRoute = metastorev1.MetadataQueryService_QueryMetadata_FullMethodName
	pollRoute  = metastorev1.CompactionService_PollCompactionJobs_FullMethodName
)

// testPort is a gRPC server whose handlers all return UNIMPLEMENTED, which shows that a request has reached them.
type testPort struct {
	t       *testing.T
	address string
	client  *http.Transport
}

const served = codes.Unimplemented

func servePort(t *testing.T, budget *Budget, port Port, options ...grpc.ServerOption) testPort {
	port.MaxBytes = 100 * mib
	port.MaxBytesOf = func(route string) int {
		if route == addRoute || route == healthv1.Health_Watch_FullMethodName {
			return 4 * mib
		}
		return port.MaxBytes
	}
	if port.Timeout == 0 {
		port.Timeout = time.Hour
	}
	server := grpc.NewServer(append(options, grpc.ForceServerCodecV2(wirecodec.Codec{}))...)
	bounded := budget.Registrar(server, port)
	metastorev1.RegisterIndexServiceServer(bounded, metastorev1.UnimplementedIndexServiceServer{})
	metastorev1.RegisterMetadataQueryServiceServer(bounded, metastorev1.UnimplementedMetadataQueryServiceServer{})
	metastorev1.RegisterCompactionServiceServer(bounded, metastorev1.UnimplementedCompactionServiceServer{})
	metastorev1.RegisterTenantServiceServer(bounded, metastorev1.UnimplementedTenantServiceServer{})
	nodev1.RegisterNodeServiceServer(bounded, nodev1.UnimplementedNodeServiceServer{})
	adminv1.RegisterAdminServiceServer(bounded, adminv1.UnimplementedAdminServiceServer{})
	healthv1.RegisterHealthServer(bounded, health.NewServer())
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	client := &http.Transport{Protocols: new(http.Protocols)}
	client.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(client.CloseIdleConnections)
	return testPort{t, listener.Addr().String(), client}
}

// call sends raw bytes as a gRPC stream, which gRPC's client cannot do.
func (p testPort) call(ctx context.Context, route, compression string, body io.Reader) *status.Status {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+p.address+route, body)
	if err != nil {
		return status.Convert(err)
	}
	request.Header = http.Header{"Content-Type": {"application/grpc"}, "Te": {"trailers"}, "Grpc-Encoding": {compression}}
	response, err := p.client.RoundTrip(request)
	if err != nil {
		return status.Convert(err)
	}
	defer response.Body.Close()
	code, err := strconv.Atoi(response.Header.Get("Grpc-Status"))
	if err != nil {
		return status.Convert(err)
	}
	return status.New(codes.Code(code), response.Header.Get("Grpc-Message"))
}

func (p testPort) send(route, compression string, message []byte) *status.Status {
	return p.call(p.t.Context(), route, compression, io.MultiReader(bytes.NewReader(prefix(compression, len(message))), bytes.NewReader(message)))
}

// stall sends a request's length prefix, and then nothing more until the context ends.
func (p testPort) stall(ctx context.Context, route string, length int) *status.Status {
	rest, w := io.Pipe()
	defer context.AfterFunc(ctx, func() { w.CloseWithError(ctx.Err()) })()
	return p.call(ctx, route, "", struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(prefix("", length)), rest), rest})
}

func prefix(compression string, length int) []byte {
	return binary.BigEndian.AppendUint32([]byte{byte(min(1, len(compression)))}, uint32(length))
}

func record(number protowire.Number, content []byte) []byte {
	return protowire.AppendBytes(protowire.AppendTag(nil, number, protowire.BytesType), content)
}

// filler returns a request of the given size that is valid for any type, because it has only an unknown field.
func filler(size int) []byte { return record(999, make([]byte, size)) }

func pack(t *testing.T, compression string, content []byte) []byte {
	var packed bytes.Buffer
	w, err := encoding.GetCompressor(compression).Compress(&packed)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := w.Write(content); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return packed.Bytes()
}

func want(t *testing.T, what string, got *status.Status, code codes.Code, text string) {
	t.Helper()
	if got.Code() != code || !strings.Contains(got.Message(), text) {
		t.Errorf("%s: got %v, want %v with %q", what, got, code, text)
	}
}

func waitForUse(t *testing.T, b *Budget, least, most int64) {
	t.Helper()
	waitForCount(t, &b.used, least, most)
}

func waitForCount(t *testing.T, used *atomic.Int64, least, most int64) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); used.Load() < least || used.Load() > most; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%d bytes are counted, want %d to %d", used.Load(), least, most)
		}
	}
}

func refusals(t *testing.T, b *Budget, reason string) float64 {
	var m dto.Metric
	if err := b.refused.WithLabelValues(reason).Write(&m); err != nil {
		t.Fatal(err)
	}
	return m.GetCounter().GetValue()
}

// Whatever makes a request large, the server refuses it before it has allocated more than its budget.
func TestLargeRequestsAreRefusedEarly(t *testing.T) {
	const budgetBytes = 16 * mib
	budget := NewBudget(budgetBytes, zap.NewNop())
	p := servePort(t, budget, Port{})
	// Both formats allow concatenated streams. The gzip trailer then gives only the size of the last one.
	gzipped, snappy := bytes.Repeat(pack(t, "gzip", filler(mib)), 95), bytes.Repeat(pack(t, "snappy", filler(mib)), 40)
	datasets := bytes.Repeat(record(10, nil), mib/4)
	for name, c := range map[string]struct {
		route, compression string
		message            []byte
		code               codes.Code
		text               string
	}{
		"gzip, the RPC's limit":   {addRoute, "gzip", gzipped, codes.InvalidArgument, "when decompressed, at most 4194304"},
		"gzip, its stated size":   {addRoute, "gzip", pack(t, "gzip", make([]byte, 5*mib)), codes.InvalidArgument, "has 5242880 bytes"},
		"snappy, the RPC's limit": {addRoute, "snappy", snappy, codes.InvalidArgument, "when decompressed, at most 4194304"},
		"gzip, the budget":        {pollRoute, "gzip", gzipped, codes.InvalidArgument, "raise -limits.max-requests-bytes"},
		"snappy, the budget":      {pollRoute, "snappy", snappy, codes.InvalidArgument, "raise -limits.max-requests-bytes"},
		"empty datasets":          {addRoute, "", record(1, datasets), codes.InvalidArgument, "of memory"},
		"in an import":            {adminv1.AdminService_ImportBlocks_FullMethodName, "", record(1, datasets), codes.InvalidArgument, "of memory"},
		"in a node's add":         {nodev1.NodeService_AddBlock_FullMethodName, "", record(4, datasets), codes.ResourceExhausted, "of memory"},
		"a regular expression":    {queryRoute, "", record(4, []byte(`{a=~"`+strings.Repeat(".{1000}", 45)+`"}`)), codes.InvalidArgument, "of memory"},
		"damaged gzip":            {addRoute, "gzip", make([]byte, 100), codes.InvalidArgument, "cannot be decoded"},
		"no such compression":     {addRoute, "identity", filler(1), codes.InvalidArgument, "cannot be decoded"},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		want(t, name, p.send(c.route, c.compression, c.message), c.code, c.text)
		runtime.ReadMemStats(&after)
		if took := after.TotalAlloc - before.TotalAlloc; took > budgetBytes {
			t.Errorf("%s: client and server allocated %d MiB", name, took/mib)
		}
		waitForUse(t, budget, 0, 0)
	}
	// These requests send only their length prefix, and must be refused on that alone.
	want(t, "the RPC's limit", p.stall(t.Context(), addRoute, 95*mib), codes.InvalidArgument, "at most 4194304")
	want(t, "the limit of a stream", p.stall(t.Context(), healthv1.Health_Watch_FullMethodName, 5*mib), codes.InvalidArgument, "at most 4194304")
	want(t, "the port's limit", p.stall(t.Context(), addRoute, 101*mib), codes.ResourceExhausted, "at most 104857600")
	want(t, "the budget", p.stall(t.Context(), pollRoute, 95*mib), codes.InvalidArgument, "of memory")
	if got := refusals(t, budget, reasonSize); got != 6 {
		t.Errorf("%v refusals for size were counted, want 6", got)
	}

	for _, compression := range []string{"gzip", "snappy"} {
		want(t, compression, p.send(pollRoute, compression, pack(t, compression, filler(3*mib))), served, "")
	}
	want(t, "a malformed block in an import", p.send(adminv1.AdminService_ImportBlocks_FullMethodName, "", record(1, []byte{0xff})), served, "")
	want(t, "two requests", p.call(t.Context(), addRoute, "", bytes.NewReader(slices.Repeat(prefix("", 0), 2))), codes.Internal, "more than one")
	want(t, "half a request", p.call(t.Context(), addRoute, "", bytes.NewReader(prefix("", 9))), codes.Internal, "before its request was complete")
	waitForUse(t, budget, 0, 0)
}

// Large requests cannot use up the memory reserved for small ones, and public clients cannot use up the memory reserved for nodes.
func TestSmallAndInnerCallsKeepTheirRoom(t *testing.T) {
	budget := NewBudget(64*mib, zap.NewNop())
	public, inner := servePort(t, budget, Port{}), servePort(t, budget, Port{Inner: true})
	ctx, cancel := context.WithCancel(t.Context())
	var stalled sync.WaitGroup
	defer stalled.Wait()
	defer cancel()
	fill := func(size int) {
		before := budget.used.Load()
		stalled.Go(func() { public.stall(ctx, pollRoute, size) })
		waitForUse(t, budget, before+int64(size), before+int64(size)+2*callBytes)
	}
	const nodeRoute = nodev1.NodeService_Heartbeat_FullMethodName

	fill(47 * mib)
	want(t, "a large call", public.send(pollRoute, "", filler(mib)), codes.Unavailable, "try again later")
	want(t, "a large call of a node", inner.send(nodeRoute, "", filler(mib)), served, "")
	want(t, "a larger call of a node", inner.send(nodeRoute, "", filler(2*mib)), codes.ResourceExhausted, "try again later")
	want(t, "a small call", public.send(addRoute, "", filler(100<<10)), served, "")

	waitForUse(t, budget, 47*mib, 47*mib+2*callBytes)
	for range 8 {
		fill(mib)
	}
	for range 3 {
		fill(400 << 10)
	}
	want(t, "a query", public.send(queryRoute, "", filler(10)), codes.Unavailable, "try again later")
	want(t, "a tiny add", public.send(addRoute, "", filler(100<<10)), served, "")
	want(t, "a small call beyond its mark", public.send(addRoute, "", filler(mib/2)), codes.Unavailable, "try again later")
	want(t, "a small call of a node", inner.send(nodeRoute, "", filler(mib/2)), served, "")
	if got := refusals(t, budget, reasonMemory); got != 4 {
		t.Errorf("%v refusals for memory were counted, want 4", got)
	}

	cancel()
	waitForUse(t, budget, 0, 0)
	want(t, "a large call, later", public.send(pollRoute, "", filler(mib)), served, "")
}

func TestClientThatStopsSendingLosesItsMemory(t *testing.T) {
	budget := NewBudget(64*mib, zap.NewNop())
	p := servePort(t, budget, Port{Timeout: 20 * time.Millisecond})
	want(t, "a stalled call", p.stall(t.Context(), pollRoute, 40*mib), codes.Unavailable, "did not arrive within 20ms")
	waitForUse(t, budget, 0, 0)
}

// Calls without a token cannot take the memory of other calls, and no other call can take the memory of GetTenant.
func TestSharesAreApart(t *testing.T) {
	const getTenant = metastorev1.TenantService_GetTenant_FullMethodName
	budget := NewBudget(16*mib, zap.NewNop())
	known, anonymous := servePort(t, budget, Port{}), servePort(t, budget, Port{Anonymous: func(context.Context) bool { return true }})
	ctx, cancel := context.WithCancel(t.Context())
	var stalled sync.WaitGroup
	defer stalled.Wait()
	defer cancel()
	stalled.Go(func() { anonymous.stall(ctx, queryRoute, mib-callBytes-2<<10) })
	waitForCount(t, &budget.anonymous, mib/2, mib)
	want(t, "a second anonymous call", anonymous.send(queryRoute, "", nil), codes.Unavailable, "try again later")
	want(t, "an anonymous GetTenant", anonymous.send(getTenant, "", nil), served, "")
	want(t, "an add", known.send(addRoute, "", nil), served, "")
	waitForUse(t, budget, 0, 0)

	budget.used.Add(budget.bytes)
	want(t, "an add without memory", known.send(addRoute, "", nil), codes.Unavailable, "try again later")
	want(t, "GetTenant", known.send(getTenant, "", nil), served, "")
	want(t, "GetTenant on a node", known.send(nodev1.NodeService_TenantStats_FullMethodName, "", nil), served, "")
	want(t, "the bound of GetTenant", known.stall(ctx, getTenant, mib), codes.InvalidArgument, "of memory")
}

// A burst of GetTenant calls stops neither the calls to nodes that serve them, nor GetTenant of callers with a token.
func TestGetTenantCallsDoNotStopEachOther(t *testing.T) {
	budget := NewBudget(16*mib, zap.NewNop())
	getTenant, tenantStats := metastorev1.TenantService_GetTenant_FullMethodName, nodev1.NodeService_TenantStats_FullMethodName
	guests := Port{Anonymous: func(context.Context) bool { return true }}
	kinds := []struct {
		port  Port
		route string
	}{{Port{}, getTenant}, {guests, getTenant}, {Port{Inner: true}, tenantStats}, {guests, tenantStats}}
	for i, full := range kinds {
		share := (&method{budget: budget, port: full.port, route: full.route}).account(t.Context())
		share.Add(mib)
		for j, kind := range kinds {
			if refused := servePort(t, budget, kind.port).send(kind.route, "", nil).Code() != served; refused != (i == j) {
				t.Errorf("calls of kind %d fill their share: refusal of kind %d is %v", i, j, refused)
			}
		}
		share.Add(-mib)
	}
}

// A call that is refused before it has a request counts as failed, and does not wait for a place.
func TestRefusedRequestsCountAsCalls(t *testing.T) {
	budget, g := NewBudget(16*mib, zap.NewNop()), NewPublicGuard(Bounds{QueuedWrites: 1}, zap.NewNop())
	p := servePort(t, budget, Port{}, grpc.ChainUnaryInterceptor(g.Unary))
	want(t, "too large", p.stall(t.Context(), addRoute, 5*mib), codes.InvalidArgument, "at most")
	budget.used.Add(budget.bytes)
	want(t, "no memory", p.send(addRoute, "", nil), codes.Unavailable, "try again later")
	for _, code := range []string{"InvalidArgument", "Overloaded"} {
		var m dto.Metric
		if err := g.Collectors[2].(*prometheus.CounterVec).WithLabelValues("AddBlock", code).Write(&m); err != nil || m.GetCounter().GetValue() != 1 {
			t.Errorf("%s: counted %v calls, %v", code, m.GetCounter().GetValue(), err)
		}
	}
}
