package selector

import (
	"fmt"
	"unicode/utf8"

	"github.com/prometheus/prometheus/model/labels"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

const (
	// ServiceLabel names the service in the label sets of a dataset.
	ServiceLabel = "service_name"
	// IndexLabel and IndexValue mark a tenant-wide index: the dataset without a name that indexes a tenant's series in
	// one block.
	IndexLabel, IndexValue = "__tenant_dataset__", "dataset_tsdb_index"
	// Indexes is the selector with which Pyroscope asks for tenant-wide indexes.
	Indexes = "{" + IndexLabel + `="` + IndexValue + `"}`
)

// AsksForIndexes reports whether the matchers are those of Indexes.
func AsksForIndexes(matchers []*labels.Matcher) bool {
	if len(matchers) != 1 {
		return false
	}
	only := matchers[0]
	return only.Type == labels.MatchEqual && only.Name == IndexLabel && only.Value == IndexValue
}

// FrontendRequest returns the request that a query-frontend of Pyroscope 2.5 sends for a query of a service, or of all
// services if that is empty. The times are in Unix milliseconds.
func FrontendRequest(tenants []string, start, end int64, service string) *metastorev1.QueryMetadataRequest {
	request := &metastorev1.QueryMetadataRequest{
		TenantId: tenants, StartTime: start, EndTime: end, Query: Indexes, Labels: []string{IndexLabel},
	}
	if service != "" {
		request.ShardSelector = fmt.Sprintf("{%s=%q}", ServiceLabel, service)
	}
	return request
}

// Service returns the service that a selector requires with =, or "" if it requires none. An invalid selector requires
// none: ignoring a hint is always correct, so a hint must not fail a query.
func Service(text string) string {
	if text == "" {
		return ""
	}
	matchers, _ := Parse(text)
	for _, m := range matchers {
		if m.Type == labels.MatchEqual && m.Name == ServiceLabel && utf8.ValidString(m.Value) {
			return m.Value
		}
	}
	return ""
}
