package charttest

import (
	"encoding/json"
	"os"
	"strings"
	"testing"

	monitoringv1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	corev1 "k8s.io/api/core/v1"
)

// The alerts must select exactly the Prometheus job of this release.
func TestAlerts(t *testing.T) {
	r := skerry(t, `
nameOverride: index
networkPolicy: {httpClients: [{podSelector: {}}]}
serviceMonitor: {enabled: true, endpoint: {relabelings: [{targetLabel: cluster, replacement: eu}]}}
prometheusRule: {enabled: true, labels: {release: stack}, alertLabels: {team: sre}, disabled: [SkerryAdvice]}
`, nil)
	relabelings := all[*monitoringv1.ServiceMonitor](r)[0].Spec.Endpoints[0].RelabelConfigs
	if len(relabelings) != 2 || relabelings[0].TargetLabel != "job" || *relabelings[0].Replacement != "index" {
		t.Errorf("relabelings: %+v", relabelings)
	}
	file, err := os.ReadFile("../../monitoring/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	object := all[*monitoringv1.PrometheusRule](r)[0]
	var rules []monitoringv1.Rule
	for _, group := range object.Spec.Groups {
		rules = append(rules, group.Rules...)
		if len(group.Rules) > 20 {
			t.Errorf("group %s has %d rules, which Mimir refuses", group.Name, len(group.Rules))
		}
	}
	if want := strings.Count(string(file), "- alert:") - 1; len(rules) != want || object.Labels["release"] != "stack" {
		t.Errorf("%d alerts, want %d; labels %v", len(rules), want, object.Labels)
	}
	for _, rule := range rules {
		query := rule.Expr.String()
		if own := strings.Count(query, `{namespace="monitoring", job="index"`); own == 0 || own != strings.Count(query, "{") {
			t.Errorf("%s asks for %s", rule.Alert, query)
		}
		if rule.Alert == "SkerryAdvice" || rule.Labels["team"] != "sre" || rule.Labels["severity"] == "" {
			t.Errorf("there is %s with %v", rule.Alert, rule.Labels)
		}
	}
	if _, err := render(chartDir, "skerry", "prometheusRule: {enabled: true, disabled: [SkerryDwon]}", nil); err == nil ||
		!strings.Contains(err.Error(), "no alert SkerryDwon") {
		t.Errorf("an alert that does not exist is disabled: %v", err)
	}
}

func TestDashboards(t *testing.T) {
	want, err := os.ReadDir("../../monitoring/dashboards")
	if err != nil {
		t.Fatal(err)
	}
	var found map[string]string
	for _, o := range all[*corev1.ConfigMap](skerry(t, "dashboards: {enabled: true}", nil)) {
		if o.Labels["grafana_dashboard"] == "1" {
			found = o.Data
		}
	}
	for _, file := range want {
		if !json.Valid([]byte(found[file.Name()])) {
			t.Errorf("%s is %.50q", file.Name(), found[file.Name()])
		}
	}
}
