// Package monitoring holds alerts for Prometheus and dashboards for Grafana. They are made from the two YAML files in
// internal/generate, and so are the copies in the Helm chart. docs/metrics.md tells how to install them.
package monitoring

//go:generate go run ./internal/generate -chart ../helm/skerry/monitoring
