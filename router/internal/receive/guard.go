package receive

import (
	"context"
	"math"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// guard provides the gRPC interceptors that measure calls, turn panics into errors, and limit concurrent public calls.
type guard struct {
	log        *zap.Logger
	panicText  string
	inFlight   *prometheus.GaugeVec
	ended      func(ctx context.Context, route string, err error, seconds float64)
	panics     func(route string) prometheus.Counter
	limits     *limits // nil for none
	unknown    unknownNames
	Collectors []prometheus.Collector
}

// Bounds limits the public requests that are running and queued.
type Bounds struct{ Writes, QueuedWrites, Reads, QueuedReads int }

// NewPublicGuard returns the interceptors for the public API.
func NewPublicGuard(bounds Bounds, log *zap.Logger) *guard {
	set := new(collectors.Set)
	// The metric has Pyroscope's name and labels, so that Pyroscope's dashboards keep working.
	durations := prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name:                            "pyroscope_request_duration_seconds",
		Help:                            "Time (in seconds) spent serving requests.",
		Buckets:                         []float64{.005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 25, 50, 100},
		NativeHistogramBucketFactor:     1.1,
		NativeHistogramMaxBucketNumber:  100,
		NativeHistogramMinResetDuration: time.Hour,
	}, []string{"method", "route", "status_code", "ws"})
	panics := set.CounterVec("skerry_server_panics_total",
		"Panics of request handlers that were turned into errors. Each is a bug: the log has its stack.", "route")
	refused := set.CounterVec("skerry_server_refused_requests_total",
		"Requests refused because too many were queued. An increase means that the cluster is overloaded, or a group does not respond.",
		"kind")
	calls := newCallMetrics(set)
	g := &guard{
		log: log, panicText: "panic in a request",
		inFlight: set.GaugeVec("skerry_server_inflight_requests",
			"Requests in progress, including queued ones. Above -limits.max-inflight-requests, requests are queued.", "route"),
		ended: func(ctx context.Context, route string, err error, seconds float64) {
			durations.WithLabelValues("gRPC", route, statusLabel(err), "false").Observe(seconds)
			calls.observe(ctx, route, err, seconds)
		},
		panics: func(route string) prometheus.Counter { return panics.WithLabelValues(route) },
		limits: &limits{
			writes: newLimiter(bounds.Writes, bounds.QueuedWrites, refused.WithLabelValues("write")),
			reads:  newLimiter(bounds.Reads, bounds.QueuedReads, refused.WithLabelValues("read")),
			// This limiter's queue is practically unbounded, so it never refuses GetTenant. The memory reserved for GetTenant limits the queue instead.
			getTenant: newLimiter(bounds.Reads, math.MaxInt32/4, refused.WithLabelValues("read")),
		},
	}
	g.Collectors = append(set.Collectors(), durations)
	return g
}

// NewNodeGuard returns the interceptors for the node API.
func NewNodeGuard(log *zap.Logger) *guard {
	set := new(collectors.Set)
	durations := set.HistogramVec("skerry_node_api_duration_seconds", "Duration of calls to the node API.",
		[]float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2.5, 5, 10, 20}, "route", "code")
	panics := set.Counter("skerry_node_api_panics_total",
		"Panics in calls to the node API that were turned into errors. Each is a bug: the log has its stack.")
	g := &guard{
		log: log, panicText: "panic in a call to the node API",
		inFlight: set.GaugeVec("skerry_node_api_inflight_calls", "Calls to the node API in progress.", "route"),
		ended: func(_ context.Context, route string, err error, seconds float64) {
			durations.WithLabelValues(route, status.Code(err).String()).Observe(seconds)
		},
		panics: func(string) prometheus.Counter { return panics },
	}
	g.Collectors = set.Collectors()
	return g
}

func (g *guard) Unary(ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (answer any, err error) {
	defer g.observe(ctx, info.FullMethod)(&err)
	defer g.recover(info.FullMethod, &err)
	describe(ctx, request)
	if err := refuseUnknownFields(info.FullMethod, request); err != nil {
		return nil, err
	}
	if limiter := g.limits.of(info.FullMethod); limiter != nil && ctx.Value(refusedKey{}) == nil {
		tenant := tenantOf(request)
		if err := limiter.enter(ctx, tenant); err != nil {
			return nil, err
		}
		defer limiter.leave(tenant)
	}
	return handler(ctx, request)
}

func (g *guard) Stream(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) (err error) {
	route := info.FullMethod
	if server == nil { // No service has the method.
		route = g.unknown.label(route)
	}
	defer g.observe(stream.Context(), route)(&err)
	defer g.recover(route, &err)
	return handler(server, stream)
}

// observe counts a call as in flight, and returns a function that records its end.
func (g *guard) observe(ctx context.Context, route string) func(*error) {
	start, inFlight := time.Now(), g.inFlight.WithLabelValues(route)
	inFlight.Inc()
	return func(err *error) {
		inFlight.Dec()
		g.ended(ctx, route, *err, time.Since(start).Seconds())
	}
}

// recover turns a panic into an INTERNAL error. It must be called directly by defer.
func (g *guard) recover(route string, err *error) {
	if r := recover(); r != nil {
		g.panics(route).Inc()
		g.log.Error(g.panicText, zap.String("route", route), zap.Any("panic", r), zap.ByteString("stack", debug.Stack()))
		*err = status.Error(codes.Internal, "internal error")
	}
}

// statusLabel returns the status_code label value that Pyroscope's servers would use.
func statusLabel(err error) string {
	switch {
	case err == nil:
		return "success"
	case status.Code(err) == codes.Canceled:
		return "cancel"
	default:
		return "error"
	}
}

// limits holds separate concurrency limits for writes, for GetTenant and for the other reads.
type limits struct{ writes, reads, getTenant *limiter }

// of returns the limiter for a route. It returns nil for health checks, the node API and the admin API, which are never limited.
func (l *limits) of(route string) *limiter {
	switch {
	case l == nil, !strings.HasPrefix(route, publicRoutes):
		return nil
	case route == "/metastore.v1.IndexService/AddBlock", route == "/metastore.v1.CompactionService/PollCompactionJobs":
		return l.writes
	case isGetTenant(route):
		return l.getTenant
	default:
		return l.reads
	}
}

// limiter limits the running and the queued requests. Further requests are refused at once, because an unbounded queue would make
// every response late. One tenant may use at most three quarters of the running slots and of the queue. A freed slot goes to the
// waiting tenant with the fewest running requests.
type limiter struct {
	places, queue int
	refused       prometheus.Counter

	mu      sync.Mutex
	running held
	queued  held
	waiting []*waiter // in order of arrival
}

// held counts the slots in use, in total and by tenant.
type held struct {
	all int
	of  map[string]int
}

func (h *held) add(tenant string, n int) {
	h.all += n
	h.of[tenant] += n
	if h.of[tenant] == 0 {
		delete(h.of, tenant)
	}
}

// free reports whether a tenant may take one more slot. Requests without a tenant, such as AddBlock calls for segments, may use all slots.
func (h *held) free(tenant string, places int) bool {
	return h.all < places && (tenant == "" || h.of[tenant] < (3*places+3)/4)
}

type waiter struct {
	tenant string
	begin  chan struct{} // closed when the request gets a slot
}

func newLimiter(running, waiting int, refused prometheus.Counter) *limiter {
	return &limiter{places: running, queue: waiting, refused: refused, running: held{of: map[string]int{}}, queued: held{of: map[string]int{}}}
}

// enter waits for a slot. If it returns nil, the caller must call leave.
func (l *limiter) enter(ctx context.Context, tenant string) error {
	l.mu.Lock()
	if l.running.free(tenant, l.places) {
		l.running.add(tenant, 1)
		l.mu.Unlock()
		return nil
	}
	if !l.queued.free(tenant, l.queue) {
		l.mu.Unlock()
		l.refused.Inc()
		return fanout.Overloaded(status.Error(codes.Unavailable, "too many requests in progress"))
	}
	w := &waiter{tenant, make(chan struct{})}
	l.waiting = append(l.waiting, w)
	l.queued.add(tenant, 1)
	l.mu.Unlock()
	select {
	case <-w.begin:
		return nil
	case <-ctx.Done():
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if at := slices.Index(l.waiting, w); at >= 0 {
		l.drop(at)
	} else { // the request got a slot just as its context ended
		l.free(tenant)
	}
	return status.FromContextError(ctx.Err()).Err()
}

func (l *limiter) leave(tenant string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free(tenant)
}

// free releases one of the tenant's slots and gives it to a waiting request. The caller holds the lock.
func (l *limiter) free(tenant string) {
	l.running.add(tenant, -1)
	next := -1
	for i, w := range l.waiting {
		if l.running.free(w.tenant, l.places) && (next < 0 || l.running.of[w.tenant] < l.running.of[l.waiting[next].tenant]) {
			next = i
		}
	}
	if next >= 0 {
		w := l.waiting[next]
		l.drop(next)
		l.running.add(w.tenant, 1)
		close(w.begin)
	}
}

// drop removes the request at the given index from the queue. The caller holds the lock.
func (l *limiter) drop(at int) {
	l.queued.add(l.waiting[at].tenant, -1)
	l.waiting = slices.Delete(l.waiting, at, at+1)
}

// tenantOf returns the tenant that a request counts against in the limiter: the first tenant in the request, or "" if there is none.
func tenantOf(request any) string {
	switch r := request.(type) {
	case interface{ GetTenantId() string }:
		return r.GetTenantId()
	case interface{ GetTenantId() []string }:
		if tenants := r.GetTenantId(); len(tenants) > 0 {
			return tenants[0]
		}
	}
	return ""
}
