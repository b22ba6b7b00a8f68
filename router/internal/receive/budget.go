package receive

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// callBytes is the memory overhead of a call apart from its request: a goroutine, a stream and contexts.
	callBytes = 16 << 10
	// A call counts as small if it needs at most smallBytes of memory. An AddBlock call for a segment needs far less.
	smallBytes = 2 << 20
	// A public call counts as tiny if it needs at most tinyBytes of memory. Tiny calls, except for queries, are still admitted when the
	// Budget is too full for other public calls.
	tinyBytes = 512 << 10
	// Each of the four separate memory allowances (see Budget) is 1/sharePart of the Budget's size.
	sharePart = 16
)

// These are the prefixes of the routes of Pyroscope's API, and of its queries.
const publicRoutes, queryRoutes = "/metastore.v1.", "/metastore.v1.MetadataQueryService/"

// These are the reasons for refusing a request, as metric label values.
const (
	reasonSize    = "size"
	reasonMemory  = "memory"
	reasonTimeout = "timeout"
)

// Budget bounds the memory of all requests of a process, from their first byte until their handlers return.
//
// A call never waits for memory, because while waiting it would hold on to the data that its client has already sent. Instead, the
// last part of the budget is reserved for the most important calls. Each kind of call may fill the budget up to the fraction shown
// below. "Inner" calls are those on the port for nodes and operators.
//
//	0 ──────────────── 12/16 ──── 13/16 ──── 14/16 ──── 15/16 ──── 16/16
//	                   large,     large,     small,     tiny,      small,
//	                   public     inner      public     public     inner
//
// Queries never count as tiny. Thousands of them may be queued, and they must not use up the memory that AddBlock calls need.
//
// Four kinds of calls each have a small separate share instead. Calls without a token have one, so that they cannot starve other calls.
// GetTenant has two, for callers with and without a token: if GetTenant fails, a query-frontend silently reads the wrong storage.
// TenantStats has the fourth, because GetTenant holds its memory while it calls TenantStats on nodes. If both used the same share, two
// processes that are both router and node could block each other.
type Budget struct {
	bytes int64
	used  atomic.Int64
	log   *zap.Logger

	anonymous, getTenant, anonymousGetTenant, tenantStats atomic.Int64 // the separate shares

	refused       *prometheus.CounterVec
	undecodable   *prometheus.CounterVec
	unknownFields *prometheus.CounterVec
	failures      failures
}

// NewBudget returns a budget of the given size. The logger should be rate-limited, because every refusal is logged.
func NewBudget(bytes int64, log *zap.Logger) *Budget {
	b := &Budget{
		bytes: bytes, log: log, failures: failures{started: time.Now(), sightings: map[string]sighting{}},
		refused: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_requests_refused_total",
			Help: "Requests refused while being received, by reason: size (the request exceeded a limit), memory (other requests had used up the memory limit), " +
				"or timeout (the client stopped sending). The log names the call and the client.",
		}, []string{"reason"}),
		undecodable: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_undecodable_requests_total",
			Help: "Requests refused because they were malformed, or would take too much memory when decoded.",
		}, []string{"route"}),
		unknownFields: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_unknown_fields_total",
			Help: "Requests with a field that this release does not know, as a newer Pyroscope may send. " +
				"Fields after the first 20 are counted as other. To see the client, run: skerry doctor",
		}, []string{"call", "field"}),
	}
	for _, reason := range []string{reasonSize, reasonMemory, reasonTimeout} {
		b.refused.WithLabelValues(reason)
	}
	return b
}

// Collectors returns the budget's metrics.
func (b *Budget) Collectors() []prometheus.Collector {
	return []prometheus.Collector{b.refused, b.undecodable, b.unknownFields, prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "skerry_requests_bytes",
		Help: "Memory used by requests that are being received or served. " +
			"Large requests are refused once this reaches three quarters of -limits.max-requests-bytes.",
	}, func() float64 {
		return float64(b.used.Load() + b.anonymous.Load() + b.getTenant.Load() + b.anonymousGetTenant.Load() + b.tenantStats.Load())
	})}
}

func isGetTenant(route string) bool {
	return route == metastorev1.TenantService_GetTenant_FullMethodName
}

// account returns the counter that a call's memory is charged to: the main budget, or one of the four separate shares.
func (m *method) account(ctx context.Context) *atomic.Int64 {
	switch anonymous := m.port.Anonymous != nil && m.port.Anonymous(ctx); {
	case anonymous && isGetTenant(m.route):
		return &m.budget.anonymousGetTenant
	case anonymous:
		return &m.budget.anonymous
	case isGetTenant(m.route):
		return &m.budget.getTenant
	case m.route == nodev1.NodeService_TenantStats_FullMethodName:
		return &m.budget.tenantStats
	}
	return &m.budget.used
}

// mark returns the maximum total memory use, in bytes, at which a call of the given size is still admitted. The total includes that call.
func (c *call) mark(bytes int64) int64 {
	var sixteenths int64
	switch {
	case c.used != &c.budget.used:
		return c.budget.bytes / sharePart
	case bytes > smallBytes && c.port.Inner:
		sixteenths = 13
	case bytes > smallBytes:
		sixteenths = 12
	case c.port.Inner:
		sixteenths = 16
	case bytes > tinyBytes || strings.HasPrefix(c.route, queryRoutes):
		sixteenths = 14
	default:
		sixteenths = 15
	}
	return c.budget.bytes / 16 * sixteenths
}

// take reserves bytes. It reserves nothing and returns false if the total in use would exceed the limit given in mark.
func (c *call) take(bytes, mark int64) bool {
	for {
		used := c.used.Load()
		if used+bytes > mark {
			return false
		}
		if c.used.CompareAndSwap(used, used+bytes) {
			return true
		}
	}
}
