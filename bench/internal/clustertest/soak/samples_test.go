package soak

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
	"github.com/skerrydb/skerry/bench/usage"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// scrapeTimeout is Prometheus' default scrape timeout.
const scrapeTimeout = 10 * time.Second

// process is a node or a router, with its samples.
type process struct {
	*clustertest.Process
	// node is nil for a router.
	node *clustertest.Node
	log  logLines
	// These slices have one element for each sample: the time of the sample, and the measured values. A sample's values are in the
	// order of the package variable figures.
	at     []time.Duration
	values [][]float64
	// Counters of the last scrape.
	work map[string]float64
}

// worked lists the counters that show each kind of work. Each counter, summed over all nodes, must increase during the run. Otherwise
// the soak test never exercised that kind of work.
var worked = []string{
	"skerry_retention_removed_blocks_total", "skerry_compaction_reports_total", "pyroscope_metastore_dlq_recovery_attempts_total",
}

type sampler struct {
	cluster   *clustertest.Cluster
	processes []*process
	file      *os.File
}

func newSampler(t *testing.T, c *clustertest.Cluster, dir string) *sampler {
	t.Helper()
	s := &sampler{cluster: c, processes: []*process{{Process: c.Router}}}
	for _, n := range c.Nodes {
		s.processes = append(s.processes, &process{Process: n.Process, node: n})
	}
	for _, p := range s.processes {
		p.log.path, p.work = p.LogPath, map[string]float64{}
	}
	var err error
	s.file, err = os.Create(filepath.Join(dir, "samples.tsv"))
	must(t, err)
	t.Cleanup(func() { s.file.Close() })
	columns := []string{"seconds", "process"}
	for _, f := range figures {
		columns = append(columns, f.name)
	}
	fmt.Fprintln(s.file, strings.Join(columns, "\t"))
	return s
}

// sample takes one sample of each process. A failed scrape marks the test as failed, but does not stop it.
func (s *sampler) sample(t *testing.T, at time.Duration) {
	t.Helper()
	for _, p := range s.processes {
		seen, err := s.look(t.Context(), p)
		if err != nil {
			t.Errorf("%s after %v: %v", p.Name, at.Round(time.Second), err)
			continue
		}
		row, values := []string{fmt.Sprintf("%.0f", at.Seconds()), p.Name}, make([]float64, len(figures))
		for i, f := range figures {
			values[i] = seen[f.name]
			row = append(row, fmt.Sprintf("%.6g", values[i]/f.unit))
		}
		p.at, p.values = append(p.at, at), append(p.values, values)
		fmt.Fprintln(s.file, strings.Join(row, "\t"))
	}
}

// look measures a process. Figures that do not apply to the process are 0.
func (s *sampler) look(ctx context.Context, p *process) (map[string]float64, error) {
	begun := time.Now()
	families, size, err := scrape(ctx, strings.TrimSuffix(p.ReadyURL, "/readyz")+"/metrics")
	if err != nil {
		return nil, fmt.Errorf("scrape: %w", err)
	}
	seen := map[string]float64{"scrape": time.Since(begun).Seconds(), "metrics": size}
	for _, f := range figures {
		if f.metric != "" {
			seen[f.name] = sum(families[f.metric])
		}
	}
	for _, name := range worked {
		p.work[name] = sum(families[name])
	}
	if err := p.log.read(); err != nil {
		return nil, err
	}
	seen["info"], seen["warnings"], seen["errors"] = p.log.info, p.log.warnings, p.log.others
	if p.node == nil {
		return seen, nil
	}
	for name, folder := range map[string]string{"disk": "", "store": "store"} {
		if seen[name], err = usage.Folder(filepath.Join(p.node.DataDir(), folder)); err != nil {
			return nil, err
		}
	}
	client, err := s.cluster.NodeClient(p.node)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
	defer cancel()
	answer, err := client.GroupStatus(ctx, &nodev1.GroupStatusRequest{})
	for _, replica := range answer.GetReplicas() {
		seen["blocks"] += float64(replica.GetBlocks())
	}
	return seen, err
}

// scrape fetches a process's metrics. It fails unless the response is complete and valid.
func scrape(ctx context.Context, url string) (map[string]*dto.MetricFamily, float64, error) {
	ctx, cancel := context.WithTimeout(ctx, scrapeTimeout)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, 0, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, 0, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %.500s", response.Status, body)
	}
	if err != nil {
		return nil, 0, err
	}
	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(body))
	return families, float64(len(body)), err
}

func sum(family *dto.MetricFamily) (total float64) {
	for _, metric := range family.GetMetric() {
		total += metric.GetCounter().GetValue() + metric.GetGauge().GetValue() + metric.GetUntyped().GetValue()
	}
	return total
}

// wantWork checks that the cluster did every kind of work, according to its metrics.
func (s *sampler) wantWork(t *testing.T) {
	t.Helper()
	for _, name := range worked {
		total := 0.0
		for _, p := range s.processes {
			total += p.work[name]
		}
		t.Logf("%s: %.0f", name, total)
		if total == 0 {
			t.Errorf("%s is 0: the cluster had nothing to do", name)
		}
	}
}

// logLines counts the lines of a growing log file, by level.
type logLines struct {
	path                   string
	offset                 int64
	info, warnings, others float64
}

func (l *logLines) read() error {
	file, err := os.Open(l.path)
	if err != nil {
		return err
	}
	defer file.Close()
	content, err := io.ReadAll(io.NewSectionReader(file, l.offset, 1<<40))
	if err != nil {
		return err
	}
	whole := content[:bytes.LastIndexByte(content, '\n')+1]
	l.offset += int64(len(whole))
	for line := range strings.Lines(string(whole)) {
		switch level(line) {
		case "debug", "info":
			l.info++
		case "warn":
			l.warnings++
		default: // errors, and lines that are not in the log format
			l.others++
		}
	}
	return nil
}

// level returns the level of a log line in the console or JSON format, or "" for any other line.
func level(line string) string {
	var entry struct {
		Level string `json:"level"`
	}
	if json.Unmarshal([]byte(line), &entry) == nil {
		return entry.Level
	}
	if fields := strings.SplitN(line, "\t", 3); len(fields) == 3 {
		return fields[1]
	}
	return ""
}
