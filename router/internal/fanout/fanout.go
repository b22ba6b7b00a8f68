// Package fanout asks the groups that own what a request touches, in parallel: it finds the
// groups, chooses healthy replicas, and retries what may be retried.
//
//	spans of the hash space ─► groups ─► each: replica ─► attempt, perhaps hedged ─► answer
//	                             ▲                 ▲              │
//	                             │                 └── another ───┤
//	                             └── the range map was corrected ─┘
package fanout

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
	"github.com/skerrydb/skerry/router/internal/rangemap"
	"github.com/skerrydb/skerry/router/internal/tasks"
)

// After so many corrections in a row a span is no longer sent again at once:
// groups that contradict each other must not keep a router spinning.
const immediateReroutes = 3

// How long other replicas are asked after one refused a read since it is overloaded.
const overloadPatience = 500 * time.Millisecond

// Span is a part of the hash space that a request touches.
type Span struct {
	Keyspace clusterv1.Keyspace
	// Hi is exclusive; 0 stands for the end of the space.
	Lo, Hi uint64
}

// AllStreams is read by every query: segments hold data of any tenant.
func AllStreams() Span { return Span{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM} }

// AllTenants holds what is not in segments.
func AllTenants() Span { return Span{Keyspace: clusterv1.Keyspace_KEYSPACE_TENANT} }

// TenantSpan holds all shards of a tenant.
func TenantSpan(tenant string) Span {
	lo, hi := clusterv1.TenantSpan(tenant)
	return Span{clusterv1.Keyspace_KEYSPACE_TENANT, lo, hi}
}

// PointSpan holds the one point of a (tenant, shard) or of a stream.
func PointSpan(tenant string, shard uint32) Span {
	keyspace, point := clusterv1.BlockPoint(tenant, shard)
	return Span{keyspace, point, point + 1}
}

// Part is what one group owns of the spans.
type Part struct {
	Group uint64
	Refs  []*clusterv1.RangeRef
	// See Received.
	received prometheus.Counter
}

// Ask sends one call about one part. It runs concurrently with itself, and two
// replicas may be asked about the same part: so it keeps nothing, but returns what
// takes its answer in, or nil if it does not matter how often it was answered.
type Ask func(ctx context.Context, node nodev1.NodeServiceClient, p Part) (Take, error)

// Take keeps an answer. It runs concurrently with other parts', once for any point.
type Take func() error

// panicText is logged with the call whose code panicked.
const panicText = "panic in a fan-out"

// Fanout sends requests to the groups that own spans.
type Fanout struct {
	Source     *rangemap.Source
	nodes      nodeclient.Nodes
	replicas   *replicas
	background *tasks.Group
	tracing    tracing
	hedges     *hedges
	giveUps    giveUps
	limit      int // calls of a request at a time
	log        *zap.Logger
	metrics    *fanoutMetrics
}

// New makes one whose requests call so many nodes at a time, and read in a zone unless that is empty. The tracer may
// be nil.
func New(source *rangemap.Source, nodes nodeclient.Nodes, background *tasks.Group, limit int, zone string, tracer trace.TracerProvider, log *zap.Logger) *Fanout {
	return &Fanout{
		Source: source, nodes: nodes, replicas: newReplicas(source, nodes, background, zone, log), background: background,
		tracing: newTracing(tracer), hedges: newHedges(), limit: limit, log: log, metrics: newFanoutMetrics(),
	}
}

// Run asks the owner of every point of the spans, each exactly once with
// success, or returns a public error (see edge). The budget bounds all of it.
func (f *Fanout) Run(ctx context.Context, call Call, budget time.Duration, spans []Span, ask Ask) error {
	return f.Rounds(ctx, call, budget, spans, nil, func() ([]Span, error) { return nil, nil }, ask)
}

// Rounds is Run, and then again, within the same budget, with the spans that next
// returns, until it returns none. No answer of a round is taken in after its end.
// The calls are added to the cost, which may be nil.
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

// RunEach is Run for requests whose parts stand for themselves: a failure of one
// part does not end the others, and is handed to lost with the spans that stay
// unanswered. lost may be called concurrently.
func (f *Fanout) RunEach(ctx context.Context, call Call, spans []Span, ask Ask, lost func([]Span, error)) {
	if len(spans) == 0 {
		return
	}
	j := &job{Fanout: f, call: call, ask: ask, lost: lost, slots: make(chan struct{}, f.limit), first: firstBound(ctx, call)}
	if err := j.guarded(ctx, spans, backoff.Backoff{}); err != nil {
		lost(spans, err)
	}
}

// job is one request under way.
type job struct {
	*Fanout
	call  Call
	ask   Ask
	cost  *Cost
	lost  func([]Span, error) // see RunEach; nil if one failure fails all
	slots chan struct{}       // held during a call
	first time.Duration       // bound of the first attempts; 0 for none
}

// serve gets the spans answered. What lies in one group goes round the loop;
// what lies in several is divided, and each part has its own loop: so a
// correction by one group never asks another one again.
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
				// The replica may hang: let the next request try another.
				j.replicas.failed(m, j.call, p.Group, node, err)
			}
			return err
		case repeat:
			next.again = node
			// The range may be on its way to another group: then the map tells soon.
			news := j.Source.Changed()
			if !j.moved(spans, p) {
				err = j.pause(ctx, p, err, func(ctx context.Context) error { return pauses.RetryUnless(ctx, news) })
			}
			if ctx.Err() == nil && j.moved(spans, p) {
				next, pauses, err = attempt{}, backoff.Backoff{}, nil
			}
		case relieve:
			if !j.call.hedged() {
				err = j.pause(ctx, p, err, pauses.Overload)
				break
			}
			// Another replica may have room, but whoever asks learns soon that there is none.
			next.tried = append(next.tried, node)
			if len(next.tried) < len(askable(m.Group(p.Group))) && time.Since(begun) < overloadPatience {
				continue
			}
			return &overloadError{err}
		case elsewhere:
			j.replicas.failed(m, j.call, p.Group, node, err)
			next.tried = append(next.tried, node)
			if v.outcome == timedOut {
				next.timeouts++
			}
			if failures++; failures%max(1, len(askable(m.Group(p.Group)))) == 0 {
				next.tried = nil
				// No replica answers: they may have moved. Do not wait for
				// the map: more likely the group elects a leader.
				j.Source.RefreshSoon()
			}
			err = j.pause(ctx, p, err, pauses.Retry)
		case reroute:
			reroutes++
			next.tried = nil
			j.Source.Learn(v.hints)
			if j.moved(spans, p) {
				if reroutes <= immediateReroutes {
					continue
				}
			} else {
				// The group told nothing new: the directory may know.
				_ = j.Source.Refresh(ctx)
				if reroutes <= immediateReroutes && j.moved(spans, p) {
					continue
				}
			}
			err = j.pause(ctx, p, err, pauses.Retry)
		}
		if err != nil {
			return err
		}
	}
}

// moved tells whether the map leads elsewhere than to the part that was asked.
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

// divide serves parts at the same time. The first error ends the others and is
// returned after they have ended; unless parts stand for themselves.
func (j *job) divide(ctx context.Context, parts []Part, pauses backoff.Backoff) error {
	all, ctx := errgroup.WithContext(ctx)
	for _, p := range parts {
		all.Go(func() error {
			err := j.guarded(ctx, p.spans(), pauses)
			if err != nil && j.lost != nil {
				j.lost(p.spans(), err)
				return nil
			}
			return err
		})
	}
	return all.Wait()
}

// guarded is serve on a goroutine of our own.
func (j *job) guarded(ctx context.Context, spans []Span, pauses backoff.Backoff) (err error) {
	defer j.background.Recover(panicText, j.call.Name, &err)
	return j.serve(ctx, spans, pauses)
}

// Cover divides spans by owner, in order of the group ids.
func Cover(m *clusterv1.Map, spans []Span) []Part {
	if len(spans) == 1 { // as for all adds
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
	slices.SortFunc(parts, func(a, b Part) int {
		if a.Group < b.Group {
			return -1
		}
		return 1
	})
	return parts
}

func (p Part) spans() []Span {
	spans := make([]Span, len(p.Refs))
	for i, ref := range p.Refs {
		spans[i] = Span{ref.GetKeyspace(), ref.GetLo(), ref.GetHi()}
	}
	return spans
}
