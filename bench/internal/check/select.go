package check

import (
	"maps"
	"slices"
	"strings"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/proto/selector"
	typesv1 "github.com/skerrydb/skerry/proto/types/v1"
)

// Matcher requires a label to be present with the given value.
type Matcher struct{ Name, Value string }

// Query is a query for blocks or for label sets.
type Query struct {
	Tenants []string
	// From and To are Unix milliseconds, both inclusive.
	From, To int64
	Matchers []Matcher
	// Labels names the labels to keep in the response.
	Labels []string
	// Service, if not empty, is the hint of a query for tenant-wide indexes. The response must have the blocks in which
	// a tenant of the query has that service. It may have those that match without the hint.
	Service string
}

// ServiceQuery returns the query that Pyroscope 2.5 sends for a service, or for all services if that is empty.
func ServiceQuery(tenants []string, from, to int64, service string) Query {
	return Query{
		Tenants: tenants, From: from, To: to, Service: service,
		Matchers: []Matcher{{selector.IndexLabel, selector.IndexValue}}, Labels: []string{selector.IndexLabel},
	}
}

// Request returns the query as a request for blocks.
func (q *Query) Request() *metastorev1.QueryMetadataRequest {
	request := selector.FrontendRequest(q.Tenants, q.From, q.To, q.Service)
	request.Query, request.Labels = q.Selector(), q.Labels
	return request
}

// Selector returns the query's matchers as a Prometheus selector.
func (q *Query) Selector() string {
	var parts []string
	for _, m := range q.Matchers {
		parts = append(parts, m.Name+`="`+m.Value+`"`)
	}
	return "{" + strings.Join(parts, ",") + "}"
}

// Select returns the part of a block that belongs in the response, or nil if there is none. It keeps the datasets that belong to the
// query's tenants, overlap its time range, and have a matching label set. Matching sets are reduced to the requested labels. The
// result shares the block's string table.
func (q *Query) Select(b *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	if b.GetMinTime() > q.To || b.GetMaxTime() < q.From {
		return nil
	}
	if q.Service != "" && !q.HasService(b) {
		return nil
	}
	var kept []*metastorev1.Dataset
	for _, d := range b.GetDatasets() {
		if !q.asksFor(b, d) {
			continue
		}
		matched := false
		var labels []int32
		for rest := d.GetLabels(); len(rest) > 0; {
			refs := setRefs(rest)
			rest = rest[1+len(refs):]
			if q.matches(b, refs) {
				matched = true
				labels = q.project(b, labels, refs)
			}
		}
		if matched {
			kept = append(kept, &metastorev1.Dataset{
				Tenant: d.GetTenant(), Name: d.GetName(), MinTime: d.GetMinTime(), MaxTime: d.GetMaxTime(),
				TableOfContents: d.GetTableOfContents(), Size: d.GetSize(), Labels: labels, Format: d.GetFormat(),
			})
		}
	}
	if len(kept) == 0 {
		return nil
	}
	return &metastorev1.BlockMeta{
		FormatVersion: b.GetFormatVersion(), Id: b.GetId(), Tenant: b.GetTenant(), Shard: b.GetShard(), CompactionLevel: b.GetCompactionLevel(),
		MinTime: b.GetMinTime(), MaxTime: b.GetMaxTime(), CreatedBy: b.GetCreatedBy(), Size: b.GetSize(),
		Datasets: kept, StringTable: b.GetStringTable(), MetadataOffset: b.GetMetadataOffset(),
	}
}

// HasService reports whether a tenant of the query has the hinted service in a block.
func (q *Query) HasService(b *metastorev1.BlockMeta) bool {
	return slices.ContainsFunc(b.GetDatasets(), func(d *metastorev1.Dataset) bool {
		return b.StringAt(d.GetName()) == q.Service && slices.Contains(q.Tenants, b.StringAt(d.GetTenant()))
	})
}

func (q *Query) asksFor(b *metastorev1.BlockMeta, d *metastorev1.Dataset) bool {
	return d.GetMinTime() <= q.To && d.GetMaxTime() >= q.From && slices.Contains(q.Tenants, b.StringAt(d.GetTenant()))
}

func (q *Query) matches(b *metastorev1.BlockMeta, refs []int32) bool {
	for _, m := range q.Matchers {
		if value, present := lookup(b, refs, m.Name); !present || value != m.Value {
			return false
		}
	}
	return true
}

// project appends a label set that holds only the requested labels, in the requested order.
func (q *Query) project(b *metastorev1.BlockMeta, labels, refs []int32) []int32 {
	if len(q.Labels) == 0 {
		return labels
	}
	at := len(labels)
	labels = append(labels, 0)
	for _, name := range q.Labels {
		for i := 0; i+1 < len(refs); i += 2 {
			if b.StringAt(refs[i]) == name {
				labels = append(labels, refs[i], refs[i+1])
				labels[at]++
				break
			}
		}
	}
	return labels
}

func lookup(b *metastorev1.BlockMeta, refs []int32, name string) (value string, present bool) {
	for i := 0; i+1 < len(refs); i += 2 {
		if b.StringAt(refs[i]) == name {
			return b.StringAt(refs[i+1]), true
		}
	}
	return "", false
}

// LabelSets collects the distinct label sets that a label query should return.
type LabelSets struct {
	query Query
	known map[string]*typesv1.Labels
}

// NewLabelSets returns an empty collection for a query.
func NewLabelSets(q Query) *LabelSets {
	return &LabelSets{query: q, known: map[string]*typesv1.Labels{}}
}

// Add collects the matching label sets of a block. A requested label that is missing from a set gets an empty value.
func (s *LabelSets) Add(b *metastorev1.BlockMeta) {
	for _, d := range b.GetDatasets() {
		if !s.query.asksFor(b, d) {
			continue
		}
		for rest := d.GetLabels(); len(rest) > 0; {
			refs := setRefs(rest)
			rest = rest[1+len(refs):]
			if s.query.matches(b, refs) {
				s.put(b, refs)
			}
		}
	}
}

func (s *LabelSets) put(b *metastorev1.BlockMeta, refs []int32) {
	var key strings.Builder
	for _, name := range s.query.Labels {
		value, _ := lookup(b, refs, name)
		key.WriteString(value)
		key.WriteByte(0)
	}
	if s.known[key.String()] != nil {
		return
	}
	set := &typesv1.Labels{}
	for _, name := range s.query.Labels {
		value, _ := lookup(b, refs, name)
		set.Labels = append(set.Labels, &typesv1.LabelPair{Name: name, Value: value})
	}
	s.known[key.String()] = set
}

// All returns the expected label sets, in no particular order.
func (s *LabelSets) All() []*typesv1.Labels { return slices.Collect(maps.Values(s.known)) }

// Digest returns the digest of the expected label sets.
func (s *LabelSets) Digest() Digest { return NewHasher().LabelSets(s.All()) }
