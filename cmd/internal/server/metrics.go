package server

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/sampled"
)

// metricsHandler serves all metrics that can be collected. If a collector fails or panics, only its own series are missing, and
// promhttp_metric_handler_errors_total counts the failure.
func (s *server) metricsHandler() http.Handler {
	handler := promhttp.HandlerFor(s.gatherer(), promhttp.HandlerOpts{
		ErrorHandling: promhttp.ContinueOnError, Registry: s.metrics,
		// Sample the log, because a failure repeats with every scrape.
		ErrorLog: scrapeLog{sampled.Log(s.log, 1, 10*time.Minute)},
		// A hanging collector must not use up all connections of the HTTP port.
		Timeout: scrapeTimeout, MaxRequestsInFlight: scrapesMax,
	})
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// A scrape runs to its end even if the scraper hangs up. Otherwise promhttp would count and log each metric that it could
		// not send as a failure of the server.
		handler.ServeHTTP(w, r.WithContext(context.WithoutCancel(r.Context())))
	})
}

// These are the timeout of a scrape, and the limit of concurrent scrapes.
const (
	scrapeTimeout = 30 * time.Second
	scrapesMax    = 8
)

// scrapeLog adapts zap to the error log of promhttp.
type scrapeLog struct{ log *zap.Logger }

func (l scrapeLog) Println(what ...any) {
	l.log.Error("some metrics could not be collected; the others are still served", zap.String("fault", fmt.Sprint(what...)))
}

// raftMetrics gathers the metrics of the Raft library, which exports them only as text. Parsing the text lets them be served in any
// format that a scraper requests.
func raftMetrics() (families []*dto.MetricFamily, err error) {
	defer func() {
		// A registry recovers panics in its collectors, but this function is not a collector.
		if r := recover(); r != nil {
			families, err = nil, fmt.Errorf("panic in the Raft library's metrics: %v", r)
		}
	}()
	var text bytes.Buffer
	dragonboat.WriteHealthMetrics(&text)
	parser := expfmt.NewTextParser(model.LegacyValidation)
	byName, err := parser.TextToMetricFamilies(&text)
	if err != nil {
		return nil, err
	}
	families = make([]*dto.MetricFamily, 0, len(byName))
	for _, family := range byName {
		families = append(families, typed(family))
	}
	return families, nil
}

// typed adds the help text and metric type, which the library's output lacks.
func typed(family *dto.MetricFamily) *dto.MetricFamily {
	counts := strings.HasSuffix(family.GetName(), "_total")
	family.Help, family.Type = new("Internal metric of the Raft library, for bug reports: shardid is the group. "+
		"Series of removed replicas stay until a restart."), dto.MetricType_GAUGE.Enum()
	if counts {
		family.Type = dto.MetricType_COUNTER.Enum()
	}
	for _, m := range family.GetMetric() {
		value := m.GetUntyped().GetValue()
		m.Untyped = nil
		if counts {
			m.Counter = &dto.Counter{Value: &value}
		} else {
			m.Gauge = &dto.Gauge{Value: &value}
		}
	}
	return family
}

// gatherer joins our own metrics with the library's.
func (s *server) gatherer() prometheus.Gatherer {
	return prometheus.Gatherers{s.metrics, prometheus.GathererFunc(raftMetrics)}
}
