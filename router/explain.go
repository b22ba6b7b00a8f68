package router

import (
	"context"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
	"go.uber.org/zap"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/internal/collectors"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/receive"
)

// If a query has ExplainHeader set to "1", the response carries an encoded adminv1.QueryExplanation in ExplainTrailer. Pyroscope's
// clients do not send the header and get no trailer.
const (
	ExplainHeader  = "skerry-explain"
	ExplainTrailer = "skerry-explain-bin"
)

// StrictHeader, set to "1", requests one consistent snapshot of all queried streams and tenants. The router then reads everything at least twice, unless a
// single group holds it all. See "Consistency" in DESIGN.md.
const StrictHeader = "skerry-strict"

// loggedSelectorBytes is the length at which a selector is truncated in the log.
const loggedSelectorBytes = 256

// report records the cost of a finished query, whether it succeeded or failed, in the metrics, the trace, the response trailer and
// the slow-query log.
func (r *Router) report(ctx context.Context, name string, s *selection, e *adminv1.QueryExplanation, err error) {
	r.metrics.queried(name, e)
	traceCost(ctx, e.GetCost())
	if span := trace.SpanFromContext(ctx); span.IsRecording() {
		span.SetAttributes(
			attribute.Int64("skerry.query.groups", int64(e.GetGroupsAsked())),
			attribute.Int64("skerry.query.node_calls", int64(e.GetNodeCalls())),
			attribute.Int64("skerry.query.retries", int64(e.GetRetries())),
			attribute.Int64("skerry.query.reroutes", int64(e.GetReroutes())),
			attribute.Int64("skerry.query.extra_rounds", int64(e.GetExtraRounds())),
		)
	}
	if receive.HeaderSet(ctx, ExplainHeader) {
		if encoded, fault := e.MarshalVT(); fault == nil {
			// SetTrailer fails only outside a gRPC call, where trailers are not read.
			_ = grpc.SetTrailer(ctx, metadata.Pairs(ExplainTrailer, string(encoded)))
		}
	}
	if slow := r.options.SlowQuery; slow > 0 && e.GetElapsed() >= int64(slow) {
		r.log.Warn("slow query", append(describeQuery(name, s, e), zap.Error(err))...)
	}
}

// describeQuery returns the log fields of a query. Strings from the client are truncated.
func describeQuery(name string, s *selection, e *adminv1.QueryExplanation) []zap.Field {
	q := s.request
	selector := q.GetQuery()
	if len(selector) > loggedSelectorBytes {
		selector = fmt.Sprintf("%s… (%d bytes)", selector[:loggedSelectorBytes], len(selector))
	}
	fields := []zap.Field{
		zap.String("call", name), zap.Duration("elapsed", time.Duration(e.GetElapsed())),
		zap.String("tenant", fmt.Sprintf("%.64s", s.tenants[0])), zap.Int("tenants", len(s.tenants)),
		zap.Time("start", time.UnixMilli(q.GetStartTime()).UTC()), zap.Time("end", time.UnixMilli(q.GetEndTime()).UTC()),
		zap.String("selector", selector), zap.Int("labels", len(q.GetLabels())),
		zap.Uint32("groups", e.GetGroupsAsked()), zap.Uint32("node_calls", e.GetNodeCalls()),
		zap.Uint32("retries", e.GetRetries()), zap.Uint32("reroutes", e.GetReroutes()),
		zap.Uint32("extra_rounds", e.GetExtraRounds()),
	}
	for _, item := range nodev1.CostItems() {
		fields = append(fields, zap.Uint64(item.Name, *item.Of(e.GetCost())))
	}
	return fields
}

// traceCost adds the cost of a query to the current tracing span, if there is one.
func traceCost(ctx context.Context, cost *nodev1.QueryCost) {
	span := trace.SpanFromContext(ctx)
	if cost == nil || !span.IsRecording() {
		return
	}
	var attributes []attribute.KeyValue
	for _, item := range nodev1.CostItems() {
		attributes = append(attributes, attribute.Int64("skerry.query."+item.Name, int64(*item.Of(cost))))
	}
	span.SetAttributes(attributes...)
}

// queryMetrics count the cost of queries for each RPC.
type queryMetrics struct {
	*collectors.Set
	cost     []*prometheus.CounterVec // in the order of nodev1.CostItems
	reroutes *prometheus.CounterVec
	groups   *prometheus.HistogramVec
	tested   *prometheus.HistogramVec
}

func newQueryMetrics() *queryMetrics {
	set := new(collectors.Set)
	m := &queryMetrics{
		Set: set,
		reroutes: set.CounterVec("skerry_router_query_reroutes_total",
			"Parts of queries that were rerouted because the range map was out of date.", "call"),
		groups: set.HistogramVec("skerry_router_query_groups",
			"Number of groups that one query read.", prometheus.ExponentialBuckets(1, 2, 11), "call"),
		tested: set.HistogramVec("skerry_router_query_tested_blocks",
			"Number of blocks that one query compared with its time range and selector.",
			prometheus.ExponentialBuckets(1, 8, 9), "call"),
	}
	for _, item := range nodev1.CostItems() {
		counter := set.CounterVec("skerry_router_query_"+item.Name+"_total", "Cost of queries. "+item.Help, "call")
		m.cost = append(m.cost, counter)
	}
	return m
}

// queried adds the cost of one query to the metrics.
func (m *queryMetrics) queried(call string, e *adminv1.QueryExplanation) {
	for i, item := range nodev1.CostItems() {
		m.cost[i].WithLabelValues(call).Add(float64(*item.Of(e.GetCost())))
	}
	m.reroutes.WithLabelValues(call).Add(float64(e.GetReroutes()))
	m.groups.WithLabelValues(call).Observe(float64(e.GetGroupsAsked()))
	m.tested.WithLabelValues(call).Observe(float64(e.GetCost().GetBlocksTested()))
}
