package main

import (
	"bytes"
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

//go:embed alerts.yaml
var alertSource []byte

const runbooks = "https://github.com/skerrydb/skerry/blob/main/docs/runbooks.md"

// keepFiring keeps alerts from flapping during a leader change, when the metrics that only leaders export disappear briefly.
const keepFiring = "2m"

// rule is an alerting rule in Prometheus' file format.
type rule struct {
	Alert, Expr, For    string
	KeepFiringFor       string `yaml:"keep_firing_for"`
	Labels, Annotations map[string]string
}

// rules returns the rules ordered by severity, critical first, because later rules check whether earlier ones are firing.
func rules() (all []rule, err error) {
	var source map[string][]struct{ Alert, Expr, For, Summary string }
	if err := decode(alertSource, &source); err != nil {
		return nil, err
	}
	for _, severity := range []string{"critical", "warning", "info"} {
		for _, a := range source[severity] {
			expr, err := selectFindings(a.Alert, a.Expr)
			if err != nil {
				return nil, err
			}
			all = append(all, rule{
				Alert: a.Alert, Expr: expand(expr, anySkerry), For: a.For, KeepFiringFor: keepFiring, Labels: map[string]string{"severity": severity},
				Annotations: map[string]string{
					"summary":     strings.ReplaceAll(a.Summary, "$process", "or $labels.pod $labels.instance"),
					"runbook_url": runbooks + "#" + strings.ToLower(a.Alert),
				},
			})
		}
	}
	return all, nil
}

// groupRulesMax is Mimir's default limit.
const groupRulesMax = 20

// groups splits the rules. Only within a group are rules evaluated in order, so the first has all that depend on others.
func groups(all []rule) []object {
	var related, others []rule
	for _, r := range all {
		read := slices.ContainsFunc(all, func(reader rule) bool { return strings.Contains(reader.Expr, r.Alert) })
		if read || strings.Contains(r.Expr, "ALERTS") {
			related = append(related, r)
		} else {
			others = append(others, r)
		}
	}
	split := []object{{"name": "skerry", "rules": related}}
	for some := range slices.Chunk(others, groupRulesMax) {
		split = append(split, object{"name": fmt.Sprint("skerry-", len(split)+1), "rules": some})
	}
	return split
}

func ruleFile() ([]byte, error) {
	all, err := rules()
	if err != nil {
		return nil, err
	}
	file := bytes.NewBufferString("# Generated from deploy/monitoring/internal/generate/alerts.yaml by: go generate ./deploy/monitoring\n")
	encoder := yaml.NewEncoder(file)
	encoder.SetIndent(2)
	err = encoder.Encode(object{"groups": groups(all)})
	return file.Bytes(), err
}
