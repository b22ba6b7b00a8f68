package fanout

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
)

// explainedGroups is the maximum number of groups that a query explanation lists; the slowest ones are kept. The explanation is sent
// in a gRPC trailer, whose size is limited.
const explainedGroups = 200

// Cost accumulates the cost of one request. Requests that are not measured pass a nil *Cost.
type Cost struct {
	start time.Time

	mu       sync.Mutex
	retries  uint32
	reroutes uint32
	rounds   uint32 // read rounds after the first
	groups   map[uint64]*groupCost
}

type groupCost struct {
	node     string
	calls    uint32
	answered bool
	elapsed  time.Duration
	cost     nodev1.QueryCost
}

// NewCost starts measuring a request.
func NewCost() *Cost {
	return &Cost{start: time.Now(), groups: map[uint64]*groupCost{}}
}

// of returns the cost of one group, and adds it if it is new. The caller holds c.mu.
func (c *Cost) of(group uint64) *groupCost {
	g := c.groups[group]
	if g == nil {
		g = &groupCost{}
		c.groups[group] = g
	}
	return g
}

// called counts a finished call to a node.
func (c *Cost) called(group uint64, node string, elapsed time.Duration) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	g := c.of(group)
	g.node = node
	g.calls++
	g.elapsed += elapsed
}

// Answered adds the cost that a group reported with its response.
func (c *Cost) Answered(group uint64, cost *nodev1.QueryCost) {
	c.mu.Lock()
	defer c.mu.Unlock()
	g := c.of(group)
	g.answered = true
	g.cost.Add(cost)
}

// judged counts a retry or a reroute, depending on the action.
func (c *Cost) judged(a action) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch a {
	case repeat, elsewhere, backOffOverload:
		c.retries++
	case reroute:
		c.reroutes++
	}
}

// Again counts a round of reads after the first.
func (c *Cost) Again() {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.rounds++
}

// Explain returns the totals and the cost in each group. Call it only after the request has finished.
func (c *Cost) Explain() *adminv1.QueryExplanation {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := &adminv1.QueryExplanation{
		Cost: &nodev1.QueryCost{}, Retries: c.retries, Reroutes: c.reroutes, ExtraRounds: c.rounds, Elapsed: int64(time.Since(c.start)),
	}
	for id, g := range c.groups {
		e.Cost.Add(&g.cost)
		e.NodeCalls += g.calls
		if g.answered {
			e.GroupsAsked++
		}
		e.Groups = append(e.Groups, &adminv1.GroupExplanation{
			GroupId: id, NodeId: g.node, Cost: &g.cost, NodeCalls: g.calls, Elapsed: int64(g.elapsed),
		})
	}
	slices.SortFunc(e.Groups, func(a, b *adminv1.GroupExplanation) int {
		return cmp.Or(cmp.Compare(b.Elapsed, a.Elapsed), cmp.Compare(a.GroupId, b.GroupId))
	})
	e.Groups = e.Groups[:min(len(e.Groups), explainedGroups)]
	slices.SortFunc(e.Groups, func(a, b *adminv1.GroupExplanation) int { return cmp.Compare(a.GroupId, b.GroupId) })
	return e
}

// tracerName names this package in spans.
const tracerName = "github.com/skerrydb/skerry/router"

type tracing struct{ tracer trace.Tracer }

func newTracing(provider trace.TracerProvider) tracing {
	if provider == nil {
		return tracing{}
	}
	return tracing{provider.Tracer(tracerName)}
}

// call starts the span of a call to a node.
func (t tracing) call(ctx context.Context, name string, group uint64, node string) (context.Context, trace.Span) {
	if t.tracer == nil {
		return ctx, noop.Span{}
	}
	return t.tracer.Start(ctx, "node "+name, trace.WithAttributes(
		attribute.Int64("skerry.group", int64(group)), attribute.String("skerry.node", node)))
}

// endCall ends the span of a call, and records how the router classified its error.
func (t tracing) endCall(span trace.Span, err error) {
	if t.tracer == nil {
		return
	}
	if err != nil {
		span.SetAttributes(attribute.String("skerry.outcome", judge(err).outcome))
		span.SetStatus(codes.Error, nodeclient.AsStatus(err).Message())
	}
	span.End()
}
