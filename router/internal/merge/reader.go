// Package merge combines the responses of groups so that each piece of data appears exactly once, even if it moves between groups
// during the query.
package merge

import (
	"context"
	"crypto/sha256"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/bytesize"
	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/internal/reasons"
	"github.com/skerrydb/skerry/internal/refusal"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

const (
	// maxRereads limits how often a query rereads data to get consistent responses from the sending and the receiving group of each
	// transfer. A second reread is needed only if a transfer was issued and accepted during the first reread.
	maxRereads = 5
	// maxCollects limits how often a strict query (one that asks for a consistent snapshot) reads all its data. Such a query succeeds
	// once two consecutive reads give the same result.
	maxCollects = 5
)

// These are the reasons for an extra read round, as metric label values.
const (
	tenantsBehind = "tenants_behind"
	streamsBehind = "streams_behind"
	strictRound   = "strict"
)

// Collected accumulates the responses of a query. Its methods are called only between read rounds.
type Collected interface {
	// stale returns the streams and tenant shards that were read too early to be consistent with the other responses.
	stale() stale
	// forget drops the results for the spans, which are about to be read again.
	forget(spans spanSet)
	// reset drops all results.
	reset()
	// sum returns a checksum of the response that the client would get.
	sum() ([sha256.Size]byte, error)
}

// Reader reads spans in rounds until the responses of all groups are consistent.
type Reader struct {
	fanout  *fanout.Fanout
	log     *zap.Logger
	metrics *roundMetrics
}

// NewReader returns a Reader that calls groups through fanout.
func NewReader(fanout *fanout.Fanout, log *zap.Logger) *Reader {
	return &Reader{fanout, log, newRoundMetrics()}
}

// agreement holds the state of one query between read rounds, and decides which spans must be read again.
type agreement struct {
	*Reader
	call    string
	into    Collected
	cost    *fanout.Cost
	strict  bool
	all     []fanout.Span // the spans of a complete read
	omitted spanSet       // the streams that are left out

	answers  atomic.Int32 // number of responses from groups
	rereads  int          // rereads since the last complete read
	collects int
	rounds   int // all rounds after the first
	last     [sha256.Size]byte
}

// next returns the spans to read again, or none if the result is complete.
func (a *agreement) next() ([]fanout.Span, error) {
	behind := a.into.stale()
	// A tenant's group has accepted transfers that no response has issued, if their stream is left out.
	behind.streams = slices.DeleteFunc(behind.streams, func(s fanout.Span) bool { return a.omitted.holds(s.Keyspace, s.Lo) })
	if len(behind.streams)+len(behind.tenants) > 0 {
		return a.reread(behind)
	}
	// A single response from one group is already a snapshot.
	if !a.strict || a.answers.Load() == 1 {
		return nil, nil
	}
	sum, err := a.into.sum()
	if err != nil {
		return nil, err
	}
	a.collects++
	if a.collects > 1 && sum == a.last {
		return nil, nil
	}
	if a.collects == maxCollects {
		return nil, a.exhausted(strictRound, "the data changed during each of %d reads of a strict query: narrow the query, or run it without strict", maxCollects)
	}
	a.last, a.rereads = sum, 0
	a.into.reset()
	a.again(strictRound)
	return a.all, nil
}

// reread drops the results of the stale streams and tenant shards, and returns their spans so that only they are read again.
func (a *agreement) reread(behind stale) ([]fanout.Span, error) {
	if a.rereads == maxRereads {
		a.log.Warn("the groups that own streams and the groups that own tenants disagree about which blocks were transferred", zap.String("call", a.call),
			zap.Int("streams_behind", len(behind.streams)), zap.Int("tenants_behind", len(behind.tenants)))
		return nil, a.exhausted("transfers", "the query got inconsistent results in all %d reads, because blocks kept moving between groups", maxRereads+1)
	}
	a.rereads++
	var reasons []string
	if len(behind.streams) > 0 {
		reasons = append(reasons, streamsBehind)
	}
	if len(behind.tenants) > 0 {
		reasons = append(reasons, tenantsBehind)
	}
	spans := behind.spans()
	a.into.forget(newSpanSet(spans))
	a.again(reasons...)
	return spans, nil
}

func (a *agreement) again(reasons ...string) {
	a.rounds++
	a.cost.Again()
	for _, reason := range reasons {
		a.metrics.rounds.WithLabelValues(reason).Inc()
	}
}

// exhausted returns the retryable error for a query that needed too many rounds.
func (a *agreement) exhausted(reason, format string, args ...any) error {
	a.metrics.exhausted.WithLabelValues(a.call, reason).Inc()
	return fanout.Spent(status.Errorf(codes.Unavailable, format, args...))
}

// Plan says what a query reads.
type Plan struct {
	Spans []fanout.Span
	// Strict asks for one snapshot of all spans.
	Strict bool
	// Partial lets ReadPartly leave out the streams of lost groups. It puts them into omitted.
	Partial bool
	omitted spanSet
}

// Read runs a query until the collected responses are consistent. The cost may be nil.
func (r *Reader) Read(ctx context.Context, call fanout.Call, budget time.Duration, plan Plan, cost *fanout.Cost, into Collected, ask fanout.Ask) error {
	a := &agreement{Reader: r, call: call.Name, into: into, cost: cost, all: plan.Spans, strict: plan.Strict, omitted: plan.omitted}
	err := r.fanout.Rounds(ctx, call, budget, plan.Spans, cost, a.next,
		func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
			take, err := ask(ctx, node, p)
			return func() error {
				a.answers.Add(1)
				return take()
			}, err
		})
	r.metrics.rereads.WithLabelValues(call.Name).Observe(float64(a.rounds))
	if wirecodec.IsNoMemory(err) {
		into.reset() // the query will wait for memory, so it must release what it holds
	}
	return err
}

// roundMetrics count the extra read rounds that queries need for consistency.
type roundMetrics struct {
	*collectors.Set
	rounds    *prometheus.CounterVec
	exhausted *prometheus.CounterVec
	partial   *prometheus.CounterVec
	rereads   *prometheus.HistogramVec
}

func newRoundMetrics() *roundMetrics {
	set := new(collectors.Set)
	return &roundMetrics{
		Set: set,
		rounds: set.CounterVec("skerry_router_transfer_rounds_total",
			"Extra rounds of reads that queries needed, by reason: tenants_behind or streams_behind (blocks moved between groups "+
				"during the query), or strict (the query requested a consistent snapshot).", "reason"),
		exhausted: set.CounterVec("skerry_router_transfer_exhausted_total",
			"Queries that failed after too many inconsistent reads, by reason: transfers (blocks kept moving between groups), "+
				"or strict (the data kept changing during a strict query).", "call", "reason"),
		partial: set.CounterVec("skerry_router_partial_responses_total",
			"Responses that left out the streams of a group without quorum, and so may lack the newest profiles.", "call"),
		rereads: set.HistogramVec("skerry_router_transfer_rereads",
			"Number of extra read rounds that one query needed.", []float64{0, 1, 2, 3, 5, 10}, "call"),
	}
}

// Collectors returns the package's metrics.
func (r *Reader) Collectors() []prometheus.Collector { return r.metrics.Collectors() }

// Size enforces the size limit of one response while its parts arrive.
type Size struct {
	limit int64
	used  atomic.Int64
}

// NewSize returns a Size with a limit in bytes.
func NewSize(limit int) *Size { return &Size{limit: int64(limit)} }

// Left returns how many more bytes fit into the response, as a limit to send to a node. It never returns 0, because nodes treat 0 as no limit.
func (a *Size) Left() uint64 { return uint64(max(1, a.limit-a.used.Load())) }

// Add counts bytes, and returns an error if the total exceeds the limit.
func (a *Size) Add(bytes int) error {
	if a.used.Add(int64(bytes)) > a.limit {
		return a.exceeded()
	}
	return nil
}

// narrow ends the errors about a response's size, also those of nodes.
const narrow = ": narrow the time range or the selector"

// exceeded returns an error with the code INVALID_ARGUMENT, because a retry cannot help and clients retry all other
// codes.
func (a *Size) exceeded() error {
	return reasons.Mark(reasons.TooLarge, status.Errorf(codes.InvalidArgument,
		"%v for the limit of %s (-grpc.max-answer-bytes)"+narrow, refusal.ErrTooLarge, bytesize.Format(a.limit)))
}

// Used returns the bytes that the response has so far.
func (a *Size) Used() int { return int(a.used.Load()) }

// release subtracts bytes that Add has counted.
func (a *Size) release(bytes int) { a.used.Add(-int64(bytes)) }

// unreservedBytes limits the size of a remote node's response if the query has not reserved memory for a larger one.
const unreservedBytes = 4 << 20

// Limit is the size limit of one call to a node.
type Limit struct {
	Bytes uint64
	whole *Size
	// loweredFor is the query's memory reservation if Bytes was lowered to unreservedBytes for lack of reserved memory. Otherwise it is nil.
	loweredFor *wirecodec.Share
}

// Limit returns the size limit for a call to a node.
func (a *Size) Limit(ctx context.Context, node nodev1.NodeServiceClient) Limit {
	left := a.Left()
	if left <= unreservedBytes || nodeclient.IsDirect(node) || wirecodec.ShareOf(ctx).MayReceive() {
		return Limit{Bytes: left, whole: a}
	}
	return Limit{Bytes: unreservedBytes, loweredFor: wirecodec.ShareOf(ctx)}
}

// Explain converts INVALID_ARGUMENT into an out-of-memory error if the limit was lowered, so that the query waits for memory and runs again. If the request
// was invalid for another reason, the second run fails with the node's error. Timeouts are returned unchanged.
// If the response exceeds the full limit, Explain names that limit, of which the node knows only the unused part.
func (l Limit) Explain(err error) error {
	switch s := status.Convert(err); {
	case s.Code() != codes.InvalidArgument || isFinal(s):
	case l.loweredFor != nil:
		return fanout.Overloaded(l.loweredFor.Lack())
	case strings.HasSuffix(s.Message(), refusal.ErrTooLarge.Error()+narrow):
		return l.whole.exceeded()
	}
	return err
}

// isFinal reports whether a node's INVALID_ARGUMENT has another cause than the size limit. It then has a detail.
func isFinal(s *status.Status) bool {
	return len(s.Details()) > 0
}

// TakeIn reserves memory for a response from a remote node. It does nothing for a node in this process, because that node has already
// reserved the memory.
func TakeIn(ctx context.Context, node nodev1.NodeServiceClient, bytes int) error {
	if nodeclient.IsDirect(node) || wirecodec.ShareOf(ctx).TryTake(int64(bytes+bytes/2)) {
		return nil
	}
	return fanout.Overloaded(wirecodec.ErrNoMemory)
}
