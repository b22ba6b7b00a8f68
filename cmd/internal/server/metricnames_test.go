package server

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	dto "github.com/prometheus/client_model/go"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/migrate/mirror"
	"github.com/skerrydb/skerry/cmd/internal/security/certs/certstest"
	"github.com/skerrydb/skerry/cmd/internal/server/memory"
	"github.com/skerrydb/skerry/internal/cgroup"
)

var (
	describedName = regexp.MustCompile(`^Desc\{fqName: "([^"]+)", help: ("(?:[^"\\]|\\.)*").*` +
		`constLabels: \{(.*)\}, variableLabels: \{(.*)\}\}$`)
	constantLabel = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
	metricName    = regexp.MustCompile(`\b(?:skerry|pyroscope|dragonboat|objstore|promhttp|process|go)_[a-z0-9_]+`)
	seriesSuffix  = regexp.MustCompile(`_(?:bucket|sum|count)$`)
)

type description struct {
	constantLabels []string // Their values are fixed when the metric is registered.
	labels         []string
	help           string
}

// described starts a process with all features and a mirror. It returns all their metrics by name, and the families that have series.
func described(t *testing.T) (map[string]description, []*dto.MetricFamily) {
	t.Helper()
	settings := testSettings(t, config.CommandServe)
	ca := certstest.NewCA(t)
	files := certstest.Write(t, t.TempDir(), ca.Issue(t, certstest.Leaf{CommonName: "one", OrganizationalUnits: []string{"skerry:node"}}), ca.PEM)
	settings.TLS = config.TLS{CertFile: files.Cert, KeyFile: files.Key, CAFile: files.CA}
	settings.AccessFile, settings.Retention.OverridesFile = filepath.Join(t.TempDir(), "access.yaml"), filepath.Join(t.TempDir(), "overrides.yaml")
	for name, content := range map[string]string{settings.AccessFile: "{}\n", settings.Retention.OverridesFile: "overrides: {}\n"} {
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// The S3 endpoint does not exist, but its metrics are still registered.
	settings.Backend, settings.ObjectsAttempts = config.BackendS3, 1
	settings.S3 = config.S3{Endpoint: freeAddress(t), Bucket: "b", Region: "r", Insecure: true, Lookup: "path-style", AccessKeyID: "id", SecretAccessKey: "secret"}
	s := startProcess(t, settings)
	eventually(t, "the process to be ready", func() bool { return s.ready() == nil })

	// The memory limit metrics exist only in a process with a memory limit.
	t.Setenv("GOMEMLIMIT", "off")
	limited := newServer(settings, zap.NewNop())
	defer limited.endStreams()
	limited.boundMemory(cgroup.Limit{Bytes: 1 << 40}, memory.Plan{})

	ofMirror := prometheus.NewRegistry()
	mirror.New(nil, nil, mirror.Options{Registerer: ofMirror})

	metrics := map[string]description{}
	for _, registry := range []*prometheus.Registry{s.metrics, limited.metrics, ofMirror} {
		descs := make(chan *prometheus.Desc)
		go func() { registry.Describe(descs); close(descs) }()
		for desc := range descs {
			parts := describedName.FindStringSubmatch(desc.String())
			help, _ := strconv.Unquote(parts[2]) // The pattern matches only a quoted string.
			metric := description{labels: strings.FieldsFunc(parts[4], func(r rune) bool { return r == ',' }), help: help}
			for _, pair := range constantLabel.FindAllStringSubmatch(parts[3], -1) {
				metric.constantLabels = append(metric.constantLabels, pair[1])
			}
			metrics[parts[1]] = metric
		}
	}
	families, err := s.gatherer().Gather()
	if err != nil {
		t.Fatal(err)
	}
	return metrics, families
}

// unknownMetrics returns the metric names in a text that do not exist. A name that ends in an underscore is treated as a prefix.
func unknownMetrics(text string, names map[string]bool) (unknown []string) {
	for _, name := range metricName.FindAllString(text, -1) {
		known := names[name] || names[seriesSuffix.ReplaceAllString(name, "")]
		if strings.HasSuffix(name, "_") {
			for other := range names {
				known = known || strings.HasPrefix(other, name)
			}
		}
		if !known {
			unknown = append(unknown, name)
		}
	}
	return unknown
}

// Metric names follow Prometheus' conventions, and clients cannot create an unbounded number of values for any label.
func TestMetricConventions(t *testing.T) {
	metrics, families := described(t)
	problems, err := promlint.NewWithMetricFamilies(families).Lint()
	if err != nil || len(problems) > 0 {
		t.Errorf("%v, %v", problems, err)
	}
	// These labels have few values: constants in the code, or parts of the cluster.
	few := strings.Fields(`address call cause code command direction directory group kind level limit method node_id node_zone object of
		operation outcome phase port problem reason result route severity side state status status_code step what ws`)
	// These metrics limit their own number of series, as docs/metrics.md states.
	bounded := regexp.MustCompile(`^(skerry_(node_busiest_reads_processors|group_replica_stopped|tls_client_certificate_problems|tenant_(stored_bytes|size_limit_used_ratio))|` +
		`pyroscope_adaptive_placement_dataset_shard_.*|skerry_router_unknown_fields_total)$`)
	for name, metric := range metrics {
		for _, label := range metric.labels {
			if !slices.Contains(few, label) && !bounded.MatchString(name) {
				t.Errorf("%s has the label %s: list it here if its values are bounded", name, label)
			}
		}
	}
}

// Every metric that the docs, dashboards and alerts mention exists.
func TestNamedMetricsExist(t *testing.T) {
	metrics, families := described(t)
	names := map[string]bool{}
	for name := range metrics {
		names[name] = true
	}
	for _, family := range families { // the Raft library's metrics have no descriptors
		names[family.GetName()] = true
	}
	// Per-tenant limits have names that look like metrics, so exclude them.
	limits, err := os.ReadFile("../../../shardgroup/overrides/limits.txt")
	if err != nil {
		t.Fatal(err)
	}
	names["process_cpu"] = true // the start of a profile type
	for _, limit := range strings.Fields(string(limits)) {
		names[limit] = true
	}
	var pages []string
	for _, pattern := range []string{"README.md", "docs/*.md", "deploy/monitoring/alerts.yaml", "deploy/monitoring/dashboards/*.json"} {
		found, err := filepath.Glob("../../../" + pattern)
		if err != nil || len(found) == 0 {
			t.Fatalf("%s: no files, %v", pattern, err)
		}
		pages = append(pages, found...)
	}
	for _, page := range pages {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range unknownMetrics(string(text), names) {
			t.Errorf("%s names the metric %s, which no process has", filepath.Base(page), name)
		}
	}
	text := "`skerry_disk_free_bytes` skerry_disk_… skerry_raft_log_sync_duration_seconds_bucket skerry_disk_free skerry_none_…"
	if got := strings.Join(unknownMetrics(text, names), " "); got != "skerry_disk_free skerry_none_" {
		t.Errorf("of %q these are unknown: %q", text, got)
	}
}
