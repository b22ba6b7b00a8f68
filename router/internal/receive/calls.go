package receive

import (
	"context"
	"path"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/router/internal/fanout"
)

// callMetrics are what alerts go by. Pyroscope's histogram cannot serve them: it does not tell a client's mistake from a
// failure, and its series depend on whether Prometheus scrapes native histograms.
type callMetrics struct {
	ended     *prometheus.CounterVec
	durations *prometheus.HistogramVec
}

func newCallMetrics() callMetrics {
	m := callMetrics{
		ended: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_server_calls_total",
			Help: "Calls of Pyroscope's components, by gRPC code. InvalidArgument is the caller's mistake; Overloaded is an Unavailable because of a limit. RestoreBlock is an add of skerry rebuild.",
		}, []string{"call", "code"}),
		durations: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "skerry_server_call_duration_seconds",
			Help:    "Time of calls of Pyroscope's components. Segment-writers give up AddBlock after 2 s, and leave a dead letter.",
			Buckets: []float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2, 5, 10, 20},
		}, []string{"call"}),
	}
	// Rates miss what a series begins with, which would be all of a short outage.
	for _, call := range []string{"AddBlock", "QueryMetadata"} {
		for _, code := range []string{"Unavailable", "Canceled", "DeadlineExceeded"} {
			m.ended.WithLabelValues(call, code)
		}
	}
	return m
}

// RestoreHeader marks adds that are not a segment-writer's.
const RestoreHeader = "skerry-restore"

func (m callMetrics) observe(ctx context.Context, route string, err error, seconds float64) {
	if !strings.HasPrefix(route, "/metastore.v1.") {
		return
	}
	call, code := path.Base(route), status.Code(err).String()
	if call == "AddBlock" && HeaderSet(ctx, RestoreHeader) {
		call = "RestoreBlock"
	}
	if err != nil && fanout.IsOverload(err) {
		code = "Overloaded"
	}
	m.ended.WithLabelValues(call, code).Inc()
	m.durations.WithLabelValues(call).Observe(seconds)
}
