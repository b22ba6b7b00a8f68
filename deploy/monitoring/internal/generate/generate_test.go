package main

import (
	"bytes"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"

	"github.com/skerrydb/skerry/internal/findingcode"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func page(name string) string { return string(must(os.ReadFile("../../../../docs/" + name))) }

func TestFilesAreCurrent(t *testing.T) {
	for name, want := range must(files("../..", "../../../helm/skerry/monitoring")) {
		if got, err := os.ReadFile(name); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s is not current: run go generate ./deploy/monitoring", name)
		}
	}
}

// Each query must be valid PromQL, and must select only Skerry's job.
func TestQueries(t *testing.T) {
	var queries []string
	for _, r := range must(rules()) {
		queries = append(queries, r.Expr)
	}
	var dashboards []dashboard
	must(0, decode(dashboardSource, &dashboards))
	for _, d := range dashboards {
		for _, row := range d.Rows {
			for _, p := range row.Panels {
				if p.About == "" || len(p.Show) == 0 || gridWidth%len(row.Panels) != 0 || p.Kind != row.Panels[0].Kind {
					t.Errorf("%s: %s is not explained, is empty, or does not fit its row", d.UID, p.Title)
				}
				for _, shown := range p.Show {
					queries = append(queries, strings.ReplaceAll(expand(shown[1], chosen), "$__rate_interval", "1m"))
				}
			}
		}
	}
	for _, query := range queries {
		parsed, err := parser.NewParser(parser.Options{}).ParseExpr(query)
		if err != nil {
			t.Errorf("%s: %v", query, err)
			continue
		}
		for _, selector := range parser.ExtractSelectors(parsed) {
			if !slices.ContainsFunc(selector, func(m *labels.Matcher) bool { return m.Name == "job" }) {
				t.Errorf("%s: %v has no job", query, selector)
			}
		}
	}
}

// Each alert must have a complete runbook.
func TestRunbooks(t *testing.T) {
	sections := map[string]string{}
	for _, section := range strings.Split(page("runbooks.md"), "\n### ")[1:] {
		name, text, _ := strings.Cut(section, "\n")
		sections[name] = text
	}
	for _, r := range must(rules()) {
		text := sections[r.Alert]
		delete(sections, r.Alert)
		for _, part := range []string{"**Users notice:**", "**Look:**", "**Fix:**"} {
			if !strings.Contains(text, part) {
				t.Errorf("the runbook of %s lacks %s", r.Alert, part)
			}
		}
	}
	for name := range sections {
		t.Errorf("%s has a runbook, but is no alert", name)
	}
}

// Each alert that a finding names must exist. If it has a condition of its own, a test case must show that this fires.
func TestFindingsReachTheirAlerts(t *testing.T) {
	all := must(rules())
	for _, f := range findingcode.All {
		for _, a := range f.Alerts {
			exists := slices.ContainsFunc(all, func(r rule) bool { return r.Alert == a.Name })
			fires := slices.ContainsFunc(cases, func(c ruleCase) bool {
				return c.name == a.Case && slices.Contains(strings.Fields(c.fires), a.Name)
			})
			if a.NoneBecause == "" && !exists || a.Case != "" && !fires {
				t.Errorf("%s: the alert %s does not exist, or does not fire in the case %q", f.Code, a.Name, a.Case)
			}
		}
	}
}
