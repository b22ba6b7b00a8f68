package server

import (
	"bytes"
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
	"go.uber.org/zap/zapcore"
)

// metricsHandler answers scrapes with all that can be had: a collector that fails, by an
// error or a panic, costs its own series. promhttp_metric_handler_errors_total counts it.
func (s *server) metricsHandler() http.Handler {
	return promhttp.HandlerFor(s.gatherer(), promhttp.HandlerOpts{
		ErrorHandling: promhttp.ContinueOnError, ErrorLog: scrapeLog{rarely(s.log)}, Registry: s.metrics,
		// A collector that hangs must not keep all connections of the port.
		Timeout: scrapePatience, MaxRequestsInFlight: scrapesMax,
	})
}

// Bounds of scrapes: how long one may take, and how many may run.
const (
	scrapePatience = 30 * time.Second
	scrapesMax     = 8
)

// rarely lets a line of each kind through in ten minutes: scrapes come all the time.
func rarely(log *zap.Logger) *zap.Logger {
	return log.WithOptions(zap.WrapCore(func(core zapcore.Core) zapcore.Core {
		return zapcore.NewSamplerWithOptions(core, 10*time.Minute, 1, 0)
	}))
}

// scrapeLog is where the handler tells of failures.
type scrapeLog struct{ log *zap.Logger }

func (l scrapeLog) Println(what ...any) {
	l.log.Error("some metrics cannot be told; others are", zap.String("fault", fmt.Sprint(what...)))
}

// raftMetrics gathers the metrics that the Raft library keeps in a registry of
// its own and offers as text only. Read back from the text they can be served
// in every format that a scraper asks for.
func raftMetrics() (families []*dto.MetricFamily, err error) {
	defer func() {
		// Registries catch panics of their collectors; this is none.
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

// typed adds what the library's text leaves out.
func typed(family *dto.MetricFamily) *dto.MetricFamily {
	counts := strings.HasSuffix(family.GetName(), "_total")
	family.Help, family.Type = new("Of the Raft library, for reports of bugs: shardid is the group. Series of removed replicas stay until a restart."), dto.MetricType_GAUGE.Enum()
	if counts {
		family.Type = dto.MetricType_COUNTER.Enum()
	}
	for _, m := range family.GetMetric() {
		value := m.GetUntyped().GetValue()
		if m.Untyped = nil; counts {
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
