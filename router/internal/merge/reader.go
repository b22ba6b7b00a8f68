// Package merge puts the answers of groups together, so that each datum is in there once,
// though it may move between groups while they are read.
package merge

import (
	"context"
	"crypto/sha256"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/proto/wirecodec"
	"github.com/skerrydb/skerry/router/internal/fanout"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

const (
	// Reads after the first that make both sides of transfers fit. A second one
	// takes a transfer that was made and accepted within the time of a read.
	maxRereads = 5
	// Reads of everything of which two in a row must agree, if asked for.
	maxCollects = 5
)

// Reasons of rounds, as metrics name them.
const (
	tenantsBehind = "tenants_behind"
	streamsBehind = "streams_behind"
	strictRound   = "strict"
)

// Collected is what the parts of a query bring together. No read is under way
// when its methods are called.
type Collected interface {
	// stale tells which points do not fit to the others.
	stale() stale
	// forget drops what was read of spans: they are read anew.
	forget(spans spanSet)
	// reset drops all.
	reset()
	// sum identifies the answer to the client.
	sum() ([sha256.Size]byte, error)
}

// Reader reads spans in rounds, until what it collected makes an answer.
type Reader struct {
	fanout  *fanout.Fanout
	log     *zap.Logger
	metrics *roundMetrics
}

// NewReader reads by a fan-out.
func NewReader(fanout *fanout.Fanout, log *zap.Logger) *Reader {
	return &Reader{fanout, log, newRoundMetrics()}
}

// agreement decides, after each round of reads, what is read once more.
type agreement struct {
	*Reader
	call   string
	into   Collected
	cost   *fanout.Cost
	strict bool
	all    []fanout.Span // what a collect reads

	answers  atomic.Int32 // of parts
	rereads  int          // in this collect
	collects int
	rounds   int // in all, without the first
	last     [sha256.Size]byte
}

// next returns the spans to read anew; none if the answer is complete.
func (a *agreement) next() ([]fanout.Span, error) {
	if behind := a.into.stale(); len(behind.streams)+len(behind.tenants) > 0 {
		return a.reread(behind)
	}
	// What one part answered at once is a snapshot.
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
		return nil, a.exhausted(strictRound, "data changed during each of %d reads of everything; ask for less, or not for one snapshot", maxCollects)
	}
	a.last, a.rereads = sum, 0
	a.into.reset()
	a.again(strictRound)
	return a.all, nil
}

// reread reads the side that is behind, and nothing else.
func (a *agreement) reread(behind stale) ([]fanout.Span, error) {
	if a.rereads == maxRereads {
		a.log.Warn("streams and tenants do not fit", zap.String("call", a.call), zap.Int("streams_behind", len(behind.streams)), zap.Int("tenants_behind", len(behind.tenants)))
		return nil, a.exhausted("transfers", "transfers between groups overtook each of %d reads", maxRereads+1)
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

// exhausted ends a query that may be repeated.
func (a *agreement) exhausted(reason, format string, args ...any) error {
	a.metrics.exhausted.WithLabelValues(a.call, reason).Inc()
	return fanout.Spent(status.Errorf(codes.Unavailable, format, args...))
}

// Read runs a request until what it collected makes an answer: if strict, one that is a
// snapshot of all streams and tenants asked for. The cost may be nil.
func (r *Reader) Read(
	ctx context.Context, call fanout.Call, budget time.Duration, spans []fanout.Span, strict bool, cost *fanout.Cost, into Collected, ask fanout.Ask,
) error {
	a := &agreement{Reader: r, call: call.Name, into: into, cost: cost, all: spans, strict: strict}
	err := r.fanout.Rounds(ctx, call, budget, spans, cost, a.next,
		func(ctx context.Context, node nodev1.NodeServiceClient, p fanout.Part) (fanout.Take, error) {
			take, err := ask(ctx, node, p)
			return func() error {
				a.answers.Add(1)
				return take()
			}, err
		})
	r.metrics.rereads.WithLabelValues(call.Name).Observe(float64(a.rounds))
	return err
}

// roundMetrics count reads after the first that consistency takes.
type roundMetrics struct {
	rounds    *prometheus.CounterVec
	exhausted *prometheus.CounterVec
	rereads   *prometheus.HistogramVec
}

func newRoundMetrics() *roundMetrics {
	return &roundMetrics{
		rounds: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_transfer_rounds_total",
			Help: "Rounds in which queries read once more: tenants_behind or streams_behind, a transfer happened between the reads of its two sides; strict, all, to get one snapshot.",
		}, []string{"reason"}),
		exhausted: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_transfer_exhausted_total",
			Help: "Queries that failed because too many rounds of reads did not fit together, by what kept them from it: transfers, or, for one snapshot, any change (strict).",
		}, []string{"call", "reason"}),
		rereads: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "skerry_router_transfer_rereads", Help: "Rounds of reads after the first that one query took.",
			Buckets: []float64{0, 1, 2, 3, 5, 10},
		}, []string{"call"}),
	}
}

// Collectors are the package's metrics.
func (r *Reader) Collectors() []prometheus.Collector {
	m := r.metrics
	return []prometheus.Collector{m.rounds, m.exhausted, m.rereads}
}

// Size bounds the answer of one request while its parts come in.
type Size struct {
	limit int64
	used  atomic.Int64
}

// NewSize allows so many bytes.
func NewSize(limit int) *Size { return &Size{limit: int64(limit)} }

// Left is what a node may still send. Never 0, which would mean no limit.
func (a *Size) Left() uint64 { return uint64(max(1, a.limit-a.used.Load())) }

// Add counts bytes. A retry cannot help when they are too many, and
// INVALID_ARGUMENT is the one code that clients do not retry.
func (a *Size) Add(bytes int) error {
	if a.used.Add(int64(bytes)) > a.limit {
		return status.Errorf(codes.InvalidArgument,
			"the answer is larger than %d bytes: narrow the time range or the selector", a.limit)
	}
	return nil
}

// release takes back what add counted.
func (a *Size) release(bytes int) { a.used.Add(-int64(bytes)) }

// Hold counts the whole answer in the memory of the process.
func (a *Size) Hold(ctx context.Context) error { return takeMemory(ctx, int(a.used.Load())) }

// TakeIn takes memory for an answer that came over a connection. What a node in this
// process answers it has counted itself.
func TakeIn(ctx context.Context, node nodev1.NodeServiceClient, bytes int) error {
	if nodeclient.IsDirect(node) {
		return nil
	}
	return takeMemory(ctx, bytes+bytes/2)
}

// takeMemory counts bytes of the call's answer.
func takeMemory(ctx context.Context, bytes int) error {
	if err := wirecodec.ShareOf(ctx).TakeComplete(ctx, int64(bytes)); err == wirecodec.ErrNoMemory {
		return fanout.Overloaded(status.Error(codes.ResourceExhausted, err.Error()))
	} else if err != nil {
		return status.FromContextError(err).Err()
	}
	return nil
}
