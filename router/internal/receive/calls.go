package receive

import (
	"context"
	"path"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/router/internal/fanout"
)

// callMetrics are the metrics that alerts use. Pyroscope's histogram is unsuitable: it does not distinguish client errors from server
// errors, and its series depend on whether Prometheus scrapes native histograms.
type callMetrics struct {
	ended     *prometheus.CounterVec
	durations *prometheus.HistogramVec
}

func newCallMetrics(set *collectors.Set) callMetrics {
	m := callMetrics{
		ended: set.CounterVec("skerry_server_calls_total",
			"Calls from Pyroscope's components, by gRPC code. InvalidArgument is a client error. "+
				"Unavailable errors caused by a limit are counted with the code Overloaded. "+
				"AddBlock calls from the rebuild command are counted as the call RestoreBlock.", "call", "code"),
		durations: set.HistogramVec("skerry_server_call_duration_seconds",
			"Duration of calls from Pyroscope's components. Segment-writers time out on AddBlock after 2 s, and write a dead letter.",
			[]float64{.001, .0025, .005, .01, .025, .05, .1, .25, .5, 1, 2, 5, 10, 20}, "call"),
	}
	// Create the error series up front. rate() misses the first value of a new series, which could hide a short outage.
	for _, call := range []string{"AddBlock", "QueryMetadata", "GetTenant"} {
		for _, code := range []string{"Unavailable", "Canceled", "DeadlineExceeded", "Overloaded"} {
			m.ended.WithLabelValues(call, code)
		}
	}
	return m
}

// RestoreHeader marks an AddBlock call that restores a block, as opposed to a call from a segment-writer.
const RestoreHeader = "skerry-restore"

func (m callMetrics) observe(ctx context.Context, route string, err error, seconds float64) {
	if !strings.HasPrefix(route, publicRoutes) {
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
