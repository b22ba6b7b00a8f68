package drill

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/prometheus/common/model"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
)

const monitoring = "../../../../deploy/monitoring"

// longestWait caps the "for" duration of the alerts in a drill.
const longestWait = 15 * time.Minute

// scaled converts a duration in the rules to its length in the drill.
func scaled(d time.Duration) time.Duration {
	return (d / time.Duration(*speed)).Truncate(time.Millisecond)
}

// hurried speeds up the alerting rules. It divides "for" durations, ranges and offsets by -drill.speed. It also divides every
// threshold of 100 or more, because such a threshold is a number of seconds or depends on the length of a range.
func hurried(rules string) string {
	times := regexp.MustCompile(`(for: |\[|offset )(\d+[mhd])\b`)
	rules = times.ReplaceAllStringFunc(rules, func(match string) string {
		parts := times.FindStringSubmatch(match)
		d, _ := model.ParseDuration(parts[2]) // cannot fail: the pattern matches only valid durations
		if parts[1] == "for: " {
			d = min(d, model.Duration(longestWait))
		}
		return parts[1] + model.Duration(scaled(time.Duration(d))).String()
	})
	return regexp.MustCompile(`[>*] \d{3,}\b`).ReplaceAllString(rules, "$0 / "+strconv.Itoa(*speed))
}

func (d *drill) startPrometheus() {
	rules, err := os.ReadFile(filepath.Join(monitoring, "alerts.yaml"))
	d.must(err)
	d.write("alerts.yaml", hurried(string(rules)))
	// The interval is also the scrape timeout, so keep it at a second or more for busy machines.
	interval := model.Duration(max(scaled(30*time.Second), time.Second))
	config := d.write("prometheus.yaml", fmt.Sprintf(`
global: {scrape_interval: %s, evaluation_interval: %[1]s}
rule_files: [alerts.yaml]
scrape_configs:
- job_name: skerry
  tls_config: {insecure_skip_verify: true}
  file_sd_configs: [{files: ["*.target.yaml"]}]`, interval))
	for _, p := range d.Processes() {
		d.watch(p, "drill")
	}
	d.prometheus = "http://" + d.address(prometheusPort)
	d.must(d.run(&clustertest.Process{Name: "prometheus", Path: *prometheus, ReadyURL: d.prometheus + "/-/ready", Args: []string{
		"--config.file", config, "--storage.tsdb.path", filepath.Join(d.dir, "series"), "--web.listen-address", d.address(prometheusPort),
	}}).AwaitReady(d.t.Context()))
}

// watch adds a process to Prometheus' targets.
func (d *drill) watch(p *clustertest.Process, namespace string) {
	at, err := url.Parse(p.ReadyURL)
	d.must(err)
	d.write(p.Name+".target.yaml", fmt.Sprintf(`[{targets: [%q], labels: {__scheme__: %s, instance: %s, namespace: %s}}]`, at.Host, at.Scheme, p.Name, namespace))
}

var variables = strings.NewReplacer("$cluster", "", "$namespace", "drill", "$job", "skerry", "$group", "2", "$__rate_interval", "2m")

func (d *drill) query(query string) model.Vector {
	d.t.Helper()
	response, err := http.PostForm(d.prometheus+"/api/v1/query", url.Values{"query": {variables.Replace(query)}})
	d.must(err)
	defer response.Body.Close()
	var answer struct {
		Error string
		Data  struct{ Result model.Vector }
	}
	d.must(json.NewDecoder(response.Body).Decode(&answer))
	if answer.Error != "" {
		d.t.Fatalf("%s: %s", query, answer.Error)
	}
	return answer.Data.Result
}

// fired returns the sorted names of all alerts that have fired so far, with the common prefix of the names removed.
func (d *drill) fired() (names []string) {
	for _, sample := range d.query(`group by (alertname) (max_over_time(ALERTS{alertstate="firing"}[1d]))`) {
		names = append(names, strings.TrimPrefix(string(sample.Metric["alertname"]), "Skerry"))
	}
	slices.Sort(names)
	return names
}

type panel struct {
	Title       string
	Targets     []struct{ Expr string }
	FieldConfig struct{ Defaults struct{ NoValue string } }
}

func (d *drill) panels(pattern string) (all []panel) {
	files, err := filepath.Glob(filepath.Join(monitoring, "dashboards", pattern))
	for _, file := range files {
		var dashboard struct{ Panels []panel }
		content, err := os.ReadFile(file)
		d.must(err, json.Unmarshal(content, &dashboard))
		all = append(all, slices.DeleteFunc(dashboard.Panels, func(p panel) bool { return len(p.Targets) == 0 })...)
	}
	if len(all) == 0 {
		d.t.Fatalf("no panels in %s: %v", pattern, err)
	}
	return all
}

// verdict returns the state that the first panel of the overview dashboard shows.
func (d *drill) verdict() string {
	return []string{well, degraded, broken}[int(d.query(d.panels("*overview*")[0].Targets[0].Expr)[0].Value)]
}

// checkPanels runs the queries of all panels. In a healthy cluster, each panel must have data or define a text for "no data".
func (d *drill) checkPanels(isWell bool) {
	for _, p := range d.panels("*") {
		series := 0
		for _, target := range p.Targets {
			series += len(d.query(target.Expr))
		}
		if isWell && series == 0 && p.FieldConfig.Defaults.NoValue == "unknown" {
			d.t.Errorf("the panel %q is empty", p.Title)
		}
	}
}
