package server

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/security/access"
)

// faultyCollector is a collector that fails during a scrape.
type faultyCollector struct {
	desc    *prometheus.Desc
	collect func(chan<- prometheus.Metric)
}

func (c faultyCollector) Describe(descs chan<- *prometheus.Desc)   { descs <- c.desc }
func (c faultyCollector) Collect(metrics chan<- prometheus.Metric) { c.collect(metrics) }

// A failing collector loses only its own series. The failure is counted, and logged once.
func TestFaultyCollectors(t *testing.T) {
	core, logged := observer.New(zap.WarnLevel)
	s := newServer(config.Default(config.CommandServe), zap.New(core))
	panics, errs := prometheus.NewDesc("panics", "", nil, nil), prometheus.NewDesc("errs", "", nil, nil)
	s.metrics.MustRegister(
		faultyCollector{panics, func(chan<- prometheus.Metric) { panic("index out of range") }},
		faultyCollector{errs, func(metrics chan<- prometheus.Metric) {
			metrics <- prometheus.NewInvalidMetric(errs, errors.New("the store is closed"))
		}})
	handler := s.metricsHandler()
	for scrape := range 3 {
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/metrics", nil))
		if answer.Code != http.StatusOK {
			t.Fatalf("answer %d: %s", answer.Code, answer.Body)
		}
		parser := expfmt.NewTextParser(model.LegacyValidation)
		families, err := parser.TextToMetricFamilies(answer.Body)
		if err != nil {
			t.Fatal(err)
		}
		if families["go_goroutines"] == nil {
			t.Error("the other metrics are gone, too")
		}
		failed := 0.0
		for _, m := range families["promhttp_metric_handler_errors_total"].GetMetric() {
			failed += m.GetCounter().GetValue()
		}
		// The counter is read during the failing scrape, so it includes only earlier scrapes.
		if failed != float64(scrape) {
			t.Errorf("%v failed scrapes are counted at scrape %d", failed, scrape)
		}
	}
	if n := logged.Len(); n != 1 {
		t.Errorf("%d lines were logged, want 1", n)
	}
}

// A scraper that hangs up is no failure of the server, so nothing is counted or logged.
func TestAbandonedScrapeIsNoFailure(t *testing.T) {
	core, logged := observer.New(zap.WarnLevel)
	s := newServer(config.Default(config.CommandServe), zap.New(core))
	ctx, hangUp := context.WithCancel(t.Context())
	defer hangUp()
	s.metrics.MustRegister(faultyCollector{prometheus.NewDesc("slow", "", nil, nil), func(chan<- prometheus.Metric) { hangUp() }})
	handler := s.metricsHandler()
	for scrape := range 2 {
		answer := httptest.NewRecorder()
		handler.ServeHTTP(answer, httptest.NewRequestWithContext(ctx, http.MethodGet, "/metrics", nil))
		if answer.Code != http.StatusOK || !strings.Contains(answer.Body.String(), `promhttp_metric_handler_errors_total{cause="encoding"} 0`) {
			t.Fatalf("scrape %d has status %d, and does not report zero encoding errors", scrape, answer.Code)
		}
	}
	if logged.Len() != 0 {
		t.Errorf("logged: %v", logged.All())
	}
}

// Denied calls are counted, but unknown method names create no series.
func TestDeniedCallsAreCounted(t *testing.T) {
	registry, audited := prometheus.NewRegistry(), 0
	s := &server{metrics: registry, router: startProcess(t, testSettings(t, config.CommandServe)).router}
	denied := s.counted(func(access.Denial) { audited++ })
	for _, method := range []string{"/metastore.v1.IndexService/AddBlock", "/metastore.v1.IndexService/MadeUp"} {
		denied(access.Denial{Method: method})
	}
	families, err := registry.Gather()
	if err != nil || audited != 2 || len(families) != 1 || len(families[0].GetMetric()) != 1 || families[0].GetMetric()[0].GetLabel()[0].GetValue() != "AddBlock" {
		t.Errorf("%d audited; %v, %v", audited, families, err)
	}
}
