package main

import (
	"bytes"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/promql/parser"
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

// Each alert must have a complete runbook, and each finding of skerry doctor must appear in some alert's runbook.
func TestRunbooks(t *testing.T) {
	sections := map[string]string{}
	for _, section := range strings.Split(page("runbooks.md"), "\n### ")[1:] {
		name, text, _ := strings.Cut(section, "\n")
		sections[name] = text
	}
	var covered string
	for _, r := range must(rules()) {
		text := sections[r.Alert]
		delete(sections, r.Alert)
		for _, part := range []string{"**Users notice:**", "**Look:**", "**Fix:**"} {
			if !strings.Contains(text, part) {
				t.Errorf("the runbook of %s lacks %s", r.Alert, part)
			}
		}
		_, findings, _ := strings.Cut(text, "**Findings:**")
		covered += findings
		for _, codes := range regexp.MustCompile(`\bcode=~?"([a-z|-]+)"`).FindAllStringSubmatch(r.Expr, -1) {
			for code := range strings.SplitSeq(codes[1], "|") {
				code = "`" + code + "`"
				if !strings.Contains(findings, code) || !strings.Contains(page("troubleshooting.md"), code) {
					t.Errorf("%s asks for %s, which its runbook does not list, or doctor does not find", r.Alert, code)
				}
			}
		}
	}
	for name := range sections {
		t.Errorf("%s has a runbook, but is no alert", name)
	}
	_, table, _ := strings.Cut(page("troubleshooting.md"), "## Findings of skerry doctor")
	rows := regexp.MustCompile("(?m)^\\| (`.*?`) \\|").FindAllStringSubmatch(table, -1)
	if len(rows) == 0 {
		t.Fatal("troubleshooting.md lists no findings")
	}
	for _, row := range rows {
		for code := range strings.SplitSeq(row[1], ", ") {
			if !strings.Contains(covered, code) {
				t.Errorf("no alert stands for the finding %s", code)
			}
		}
	}
}
