// Package fanout calls the groups that own the data of a request, in parallel. It finds the groups, chooses healthy replicas, and
// retries where that is safe.
//
//	spans of the hash space ─► groups ─► each: replica ─► attempt, perhaps hedged ─► answer
//	                             ▲                 ▲              │
//	                             │                 └── another ───┤
//	                             └── the range map was corrected ─┘
package fanout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
	"github.com/skerrydb/skerry/router/internal/rangemap"
	"github.com/skerrydb/skerry/router/internal/tasks"
)

// immediateReroutes is how many times in a row a call is rerouted without a backoff. The limit keeps groups that contradict each other
// from sending the router into a busy loop.
const immediateReroutes = 3

// overloadRetryTimeout is how long a read keeps trying other replicas after one refused it because of overload.
const overloadRetryTimeout = 500 * time.Millisecond

// electionTime is how long a write is retried at short intervals, because its group is probably electing a leader.
const electionTime = 2 * time.Second

// Span is an interval of hash values that a request touches. Each tenant's shard and each stream hashes to one value, called a point.
type Span struct {
	Keyspace clusterv1.Keyspace
	// Hi is exclusive; 0 stands for the end of the space.
	Lo, Hi uint64
}

// AllStreams returns the span of all streams. Every query reads it, because a segment may hold data of any tenant.
func AllStreams() Span { return Span{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM} }

// AllTenants returns the span of all tenants, which holds all blocks that have left their streams.
func AllTenants() Span { return Span{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT} }

// TenantSpan returns the span that covers all shards of a tenant.
func TenantSpan(tenant string) Span {
	lo, hi := clusterv1.TenantSpan(tenant)
	return Span{clusterv1.Keyspace_KEYSPACE_TENANT, lo, hi}
}

// PointSpan returns the span that holds only the hash value of a tenant's shard, or of a stream if the tenant is empty.
func PointSpan(tenant string, shard uint32) Span {
	keyspace, point := clusterv1.BlockPoint(tenant, shard)
	return Span{keyspace, point, point + 1}
}

// Part is the portion of a request's spans that one group owns.
type Part struct {
	Group uint64
	Refs  []*clusterv1.RangeRef
	// received counts response bytes by zone; see Received.
	received prometheus.Counter
}

// Ask sends the call for one Part to one node. Ask functions run concurrently, and a hedge may send the same Part to two replicas.
// An Ask must therefore not store the response itself. Instead it returns a Take function that stores it. The Take may be nil if
// duplicate responses do no harm.
type Ask func(ctx context.Context, node nodev1.NodeServiceClient, p Part) (Take, error)

// Take stores the response for one Part. If two replicas respond for the same Part, only one of their Take functions runs. The Take functions of different
// Parts run concurrently.
type Take func() error

// panicText is the log message for a panic during a call to a node.
const panicText = "panic during a call to a node"

// Fanout sends requests to the groups that own spans.
type Fanout struct {
	Source     *rangemap.Source
	nodes      nodeclient.Nodes
	replicas   *replicas
	background *tasks.Group
	tracing    tracing
	hedges     *hedges
	giveUps    giveUps
	limit      int // limit of concurrent node calls for one request
	log        *zap.Logger
	metrics    *fanoutMetrics
}

// New returns a Fanout. The parameter limit is the maximum number of concurrent node calls for each request. If a zone is given, reads
// prefer the replicas in that zone. The tracer may be nil.
func New(
	source *rangemap.Source, nodes nodeclient.Nodes, background *tasks.Group, limit int, zone string, tracer trace.TracerProvider, log *zap.Logger,
) *Fanout {
	return &Fanout{
		Source: source, nodes: nodes, replicas: newReplicas(source, nodes, background, zone, log), background: background,
		tracing: newTracing(tracer), hedges: newHedges(), limit: limit, log: log, metrics: newFanoutMetrics(),
	}
}

// Run calls the groups that own the spans, until each point in the spans is covered by exactly one successful response. On failure it
// returns an error that can be passed to the client (see the method edge). The parameter budget is the timeout of the whole request.
func (f *Fanout) Run(ctx context.Context, call Call, budget time.Duration, spans []Span, ask Ask) error {
	return f.Rounds(ctx, call, budget, spans, nil, func() ([]Span, error) { return nil, nil }, ask)
}

// Rounds is like Run, but can make several rounds of calls. After each round it calls the callback next, which returns the spans for the
// following round, or no spans to stop. One timeout covers all rounds. A response that arrives after its round has ended is not stored.
// If the parameter cost is not nil, Rounds counts the calls in it.
func (f *Fanout) Rounds(ctx context.Context, call Call, budget time.Duration, spans []Span, cost *Cost, next func() ([]Span, error), ask Ask) error {
	inner, cancel := context.WithTimeout(ctx, budget)
	defer cancel()
	j := &job{Fanout: f, call: call, ask: ask, cost: cost, slots: make(chan struct{}, f.limit), first: firstBound(inner, call)}
	for len(spans) > 0 {
		err := j.serve(inner, spans, backoff.Backoff{})
		if err == nil {
			spans, err = next()
		}
		if err != nil {
			return f.edge(ctx, inner, call.Name, err)
		}
	}
	return nil
}

// RunEach is like Run, for requests whose parts are independent. A failed part does not cancel the others. Instead, RunEach passes its spans and its error to
// the callback lost, which may be called concurrently.
func (f *Fanout) RunEach(ctx context.Context, call Call, spans []Span, ask Ask, lost func([]Span, error)) {
	if len(spans) == 0 {
		return
	}
	j := &job{Fanout: f, call: call, ask: ask, lost: lost, slots: make(chan struct{}, f.limit), first: firstBound(ctx, call)}
	if err := j.guarded(ctx, spans, backoff.Backoff{}); err != nil {
		lost(spans, err)
	}
}

// job is one request in progress.
type job struct {
	*Fanout
	call  Call
	ask   Ask
	cost  *Cost
	lost  func([]Span, error) // see RunEach; nil if one failed part fails the request
	slots chan struct{}       // semaphore for concurrent node calls
	first time.Duration       // timeout of the first attempt; 0 for none
}

// serve sends the call for the spans, and retries until it gets a response. If the spans belong to several groups, they are divided
// and each part gets its own retry loop. Rerouting one part therefore never repeats the calls for the other parts.
func (j *job) serve(ctx context.Context, spans []Span, pauses backoff.Backoff) error {
	failures, reroutes := 0, 0
	begun := time.Now()
	var next attempt
	for {
		m, err := j.Source.Await(ctx)
		if err != nil {
			return &spentError{err}
		}
		parts := Cover(m, spans)
		// A request that cannot succeed reads no group at all. The parts of RunEach are checked one by one.
		if j.lost == nil || len(parts) == 1 {
			if err := j.replicas.checkLost(parts...); err != nil {
				return err
			}
		}
		if len(parts) > 1 {
			return j.divide(ctx, parts, pauses)
		}
		p := parts[0]
		node, err := j.try(ctx, m, p, next)
		next.again = ""
		v := judge(err)
		j.cost.judged(v.action)
		switch v.action {
		case accept:
			j.replicas.answered(j.call, p.Group, node)
			return nil
		case surface:
			if nodeclient.AsStatus(err).Code() == codes.DeadlineExceeded {
				// The replica may hang, so make the next request try another one.
				j.replicas.failed(m, j.call, p.Group, node, err)
			}
			return err
		case repeat:
			next.again = node
			// The range may be moving to another group. If so, the map will change soon, and the backoff ends early.
			news := j.Source.Changed()
			if !j.moved(spans, p) {
				err = j.pause(ctx, p, err, func(ctx context.Context) error { return pauses.RetryUnless(ctx, news) })
			}
			if ctx.Err() == nil && j.moved(spans, p) {
				next, pauses, err = attempt{}, backoff.Backoff{}, nil
			}
		case backOffOverload:
			if !j.call.hedged() {
				err = j.pause(ctx, p, err, pauses.Overload)
				break
			}
			// Another replica may have capacity. Try each replica once, without a backoff, so that the client is refused quickly if
			// all are overloaded.
			next.tried = append(next.tried, node)
			if len(next.tried) < len(askable(m.Group(p.Group))) && time.Since(begun) < overloadRetryTimeout {
				continue
			}
			if !j.call.persists {
				return Overloaded(err)
			}
			next.tried = nil
			err = j.pause(ctx, p, err, pauses.Overload)
		case elsewhere:
			j.replicas.failed(m, j.call, p.Group, node, err)
			next.tried = append(next.tried, node)
			if v.outcome == timedOut {
				next.timeouts++
			}
			failures++
			if failures%max(1, len(askable(m.Group(p.Group)))) == 0 {
				next.tried = nil
				// Every replica has failed, so the group may have moved to other nodes. Refresh the map, but do not wait for the
				// result, because a leader election is the more likely cause.
				j.Source.RefreshSoon()
			}
			retry := pauses.Retry
			if j.call.toLeader() && time.Since(begun) < electionTime && !j.replicas.namesLiveLeader(err) {
				retry = pauses.RetrySoon
			}
			err = j.pause(ctx, p, err, retry)
		case reroute:
			reroutes++
			next.tried = nil
			j.Source.Learn(v.hints)
			if !j.moved(spans, p) {
				// The range descriptors in the group's error did not change where the call would go, so fetch the directory's map.
				_ = j.Source.Refresh(ctx)
			}
			if reroutes <= immediateReroutes && j.moved(spans, p) {
				continue
			}
			err = j.pause(ctx, p, err, pauses.Retry)
		}
		if err != nil {
			return err
		}
	}
}

// moved reports whether the current map routes the spans differently than when the given Part was sent.
func (j *job) moved(spans []Span, asked Part) bool {
	parts := Cover(j.Source.Map(), spans)
	return len(parts) != 1 || parts[0].Group != asked.Group ||
		!slices.EqualFunc(parts[0].Refs, asked.Refs, func(a, b *clusterv1.RangeRef) bool {
			return a.GetLo() == b.GetLo() && a.GetHi() == b.GetHi() && a.GetEpoch() == b.GetEpoch() && a.GetKeyspace() == b.GetKeyspace()
		})
}

func (j *job) pause(ctx context.Context, p Part, cause error, pause func(context.Context) error) error {
	if pause(ctx) == nil {
		return nil
	}
	return &spentError{fmt.Errorf("group %d: %w", p.Group, cause)}
}

// divide serves the parts concurrently. The first error cancels the other parts, and is returned once they have ended. For a request
// started by RunEach, errors are passed to the callback job.lost instead.
func (j *job) divide(ctx context.Context, parts []Part, pauses backoff.Backoff) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var failed sync.Once
	var first error
	serve := func(p Part) {
		switch err := j.guarded(ctx, p.Spans(), pauses); {
		case err == nil:
		case j.lost != nil:
			j.lost(p.Spans(), err)
		default:
			failed.Do(func() { first = err })
			cancel()
		}
	}
	var others sync.WaitGroup
	for _, p := range parts[1:] {
		others.Go(func() { serve(p) })
	}
	serve(parts[0]) // The stack of this goroutine has already grown.
	others.Wait()
	return first
}

// guarded calls serve and turns a panic into an error. On a goroutine that the router started, a panic would end the process.
func (j *job) guarded(ctx context.Context, spans []Span, pauses backoff.Backoff) (err error) {
	defer j.background.Recover(panicText, j.call.Name, &err)
	return j.serve(ctx, spans, pauses)
}

// Cover divides the spans into one Part for each group that owns some of them. The parts are sorted by group id.
func Cover(m *clusterv1.Map, spans []Span) []Part {
	if len(spans) == 1 { // fast path, taken by every AddBlock
		if pieces := m.Cover(spans[0].Keyspace, spans[0].Lo, spans[0].Hi); len(pieces) == 1 {
			return []Part{{Group: pieces[0].GroupID, Refs: []*clusterv1.RangeRef{pieces[0].Ref}}}
		}
	}
	byGroup := map[uint64]*Part{}
	for _, s := range spans {
		for _, piece := range m.Cover(s.Keyspace, s.Lo, s.Hi) {
			p := byGroup[piece.GroupID]
			if p == nil {
				p = &Part{Group: piece.GroupID}
				byGroup[piece.GroupID] = p
			}
			p.Refs = append(p.Refs, piece.Ref)
		}
	}
	parts := make([]Part, 0, len(byGroup))
	for _, p := range byGroup {
		parts = append(parts, *p)
	}
	slices.SortFunc(parts, func(a, b Part) int { return cmp.Compare(a.Group, b.Group) })
	return parts
}

// Spans returns the spans that the Part covers.
func (p Part) Spans() []Span {
	spans := make([]Span, len(p.Refs))
	for i, ref := range p.Refs {
		spans[i] = Span{ref.GetKeyspace(), ref.GetLo(), ref.GetHi()}
	}
	return spans
}
