package clustertest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

const (
	scrapeInterval = time.Second
	// A scrape that times out is not an error, because an injected fault may have paused the process or cut it off.
	scrapeTimeout = 10 * time.Second
)

// scrapes reads the metrics of all processes every second, even during faults. A process may fail to respond, but if it responds, its
// metrics must be complete. Processes of old releases are skipped, because the first release returns incomplete metrics while
// deletions are due.
type scrapes struct {
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu     sync.Mutex
	faults []error // the first error of each process
}

func scrape(processes []*Process) *scrapes {
	s := &scrapes{}
	var ctx context.Context
	ctx, s.cancel = context.WithCancel(context.Background())
	for _, p := range processes {
		s.running.Go(func() { s.follow(ctx, p) })
	}
	return s
}

// end stops scraping and returns the errors found.
func (s *scrapes) end() error {
	s.cancel()
	s.running.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Join(s.faults...)
}

func (s *scrapes) follow(ctx context.Context, p *Process) {
	url := strings.TrimSuffix(p.ReadyURL, "/readyz") + "/metrics"
	ticker := time.NewTicker(scrapeInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		if !runsToday(p) {
			continue
		}
		lives := p.Lives()
		if err := scrapeOnce(ctx, url); err != nil && lives == p.Lives() {
			s.mu.Lock()
			s.faults = append(s.faults, fmt.Errorf("%s: metrics at %s: %w", p.Name, time.Now().UTC().Format(time.RFC3339Nano), err))
			s.mu.Unlock()
			return
		}
	}
}

// scrapeOnce returns an error if the metrics are invalid or incomplete. Getting no response at all is not an error.
func scrapeOnce(ctx context.Context, url string) error {
	ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	request.Header.Set("Accept-Encoding", "identity") // On loopback, gzip only costs CPU time.
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil // the process died during the scrape
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("HTTP status %d: %.2000s", response.StatusCode, body)
	}
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(string(body)))
	if err != nil {
		return err
	}
	// The handler omits metrics that it fails to collect, and counts these failures.
	for _, m := range families["promhttp_metric_handler_errors_total"].GetMetric() {
		if m.GetCounter().GetValue() > 0 {
			return fmt.Errorf("some metrics could not be collected (%v): see the process's log", m.GetLabel())
		}
	}
	return nil
}
