package main

import (
	"regexp"
	"strings"
)

var (
	metric   = regexp.MustCompile(`\b((?:skerry|pyroscope|promhttp|process|go)_\w+|up|ALERTS)\b(?:\{([^}]*)\})?`)
	quantile = regexp.MustCompile(`\bp(\d\d)\(([^;)]+)(?:; ([^)]+))?\)`)
	short    = strings.NewReplacer("$scope", "cluster, namespace, job", "[$i]", "[$__rate_interval]", ", }", "}", ", )", ")")
)

// expand translates a query from the shorthand of the YAML sources into PromQL, and adds the selector to each metric.
func expand(query, selector string) string {
	query = quantile.ReplaceAllString(query, "histogram_quantile(0.$1, sum by (le, $3) (rate($2[$$i])))")
	query = metric.ReplaceAllString(query, "$1{"+strings.ReplaceAll(selector, "$", "$$")+", $2}")
	return strings.TrimSpace(short.Replace(query))
}
