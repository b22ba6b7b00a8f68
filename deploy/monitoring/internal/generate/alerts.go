package main

import (
	"bytes"
	_ "embed"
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
			all = append(all, rule{
				Alert: a.Alert, Expr: expand(a.Expr, anySkerry), For: a.For, KeepFiringFor: keepFiring, Labels: map[string]string{"severity": severity},
				Annotations: map[string]string{
					"summary":     strings.ReplaceAll(a.Summary, "$process", "or $labels.pod $labels.instance"),
					"runbook_url": runbooks + "#" + strings.ToLower(a.Alert),
				},
			})
		}
	}
	return all, nil
}

func ruleFile() ([]byte, error) {
	all, err := rules()
	if err != nil {
		return nil, err
	}
	file := bytes.NewBufferString("# Generated from deploy/monitoring/internal/generate/alerts.yaml by: go generate ./deploy/monitoring\n")
	encoder := yaml.NewEncoder(file)
	encoder.SetIndent(2)
	err = encoder.Encode(object{"groups": []object{{"name": "skerry", "rules": all}}})
	return file.Bytes(), err
}
