package flamegraphs

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// This file compares what Pyroscope responds with each metastore.

// answers holds the items of each response, such as its series or label values, by a description of the query.
type answers map[string][]string

// collectAnswers queries a tenant's whole run, and the minute around one late push.
func (r *rehearsal) collectAnswers(tenant string) (answers, error) {
	const round = 2
	cpu := wholeTenant(profileTypes[0])
	pods := query{"values of pod", "LabelValues", `"name":"pod"`}
	whole := window{name: "whole run", from: r.start.Add(-time.Minute), to: r.end}
	minute := window{name: "one minute", from: r.roundTime(round).Add(-lateBy / 2), to: r.roundTime(round).Add(lateBy / 2)}
	found := answers{}
	for _, w := range []window{whole, minute} {
		queries := []query{
			{"flame graph's total", cpu.method, cpu.fields},
			{"time series", "SelectSeries", cpu.fields + `,"step":15,"groupBy":["service_name"]`},
			{"label names", "LabelNames", `"matchers":["{}"]`},
			{"values of service_name", "LabelValues", `"name":"service_name"`},
			pods,
		}
		if w == whole {
			queries = append(queries, query{"series", "Series", `"matchers":["{}"]`})
		}
		for _, q := range queries {
			name := fmt.Sprintf("%s, %s, %s", tenant, w.name, q.name)
			response, err := r.respond(tenant, q, w.from, w.to)
			if err == nil {
				found[name], err = itemsOf(response)
			}
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}
			if w == minute && q == pods {
				// This difference is in docs/guarantees.md: a list covers whole blocks, whose bounds depend on the metastore.
				found[name] = slices.DeleteFunc(found[name], func(pod string) bool {
					return strings.HasPrefix(pod, roundPod) && !strings.HasSuffix(pod, fmt.Sprint("-", round))
				})
			}
		}
	}
	found[tenant+", sum of the recording rule's samples"] = []string{fmt.Sprint(r.prometheus.exported(tenant))}
	return found, nil
}

var errEmpty = errors.New("the response is empty")

// itemsOf returns the parts of a response whose order does not matter. An empty response is an error, because it would
// equal that of a side that is broken in the same way.
func itemsOf(response []byte) ([]string, error) {
	var parsed struct {
		Flamegraph        struct{ Total string }
		Names             []string
		Series, LabelsSet []any
		Sample            []struct{ Value []string }
	}
	if err := json.Unmarshal(response, &parsed); err != nil {
		return nil, err
	}
	items := parsed.Names
	if total := parsed.Flamegraph.Total; total != "" && total != "0" {
		items = append(items, total)
	}
	for _, sample := range parsed.Sample { // The numbers of its locations depend on the order of the blocks.
		items = append(items, fmt.Sprint(sample.Value))
	}
	for _, item := range slices.Concat(parsed.Series, parsed.LabelsSet) {
		text, err := json.Marshal(item) // Pyroscope's own white space varies.
		if err != nil {
			return nil, err
		}
		items = append(items, string(text))
	}
	if len(items) == 0 {
		return nil, fmt.Errorf("%w: %.200s", errEmpty, response)
	}
	slices.Sort(items)
	return items, nil
}

// compareAnswers counts the answers that equal those of the original, and describes the others. A failed push may have been
// stored, so a tenant with one on either side cannot be compared.
func (r *rehearsal) compareAnswers(original *rehearsal) (equal int, differences []string) {
	for _, tenant := range slices.Sorted(maps.Keys(original.answers)) {
		got, comparable := r.answers[tenant]
		if !comparable {
			continue
		}
		want := original.answers[tenant]
		for _, name := range slices.Sorted(maps.Keys(want)) {
			if slices.Equal(got[name], want[name]) {
				equal++
				continue
			}
			differences = append(differences, fmt.Sprintf("%s: %d items instead of %d; only here: %.600s; missing: %.600s",
				name, len(got[name]), len(want[name]), firstAbsent(got[name], want[name]), firstAbsent(want[name], got[name])))
		}
	}
	return equal, differences
}

func firstAbsent(items, from []string) string {
	for _, item := range items {
		if !slices.Contains(from, item) {
			return item
		}
	}
	return "none"
}

func TestDifferentAnswersAreFound(t *testing.T) {
	side := func(response string) *rehearsal {
		items, _ := itemsOf([]byte(response)) // An empty response then differs from any other.
		return &rehearsal{answers: map[string]answers{"tenant": {"query": items}}}
	}
	const series = `{"series":[{"labels":[{"name":"a"}],"points":[{"value":1,"timestamp":"15"}]}]}`
	for _, test := range []struct {
		original, response string
		equal              bool
	}{
		{`{"names":["a","b"]}`, `{"names":["b", "a"]}`, true},
		{`{"names":["a","b"]}`, `{"names":["a","b","c"]}`, false},
		{`{"names":["a","b"]}`, `{"names":["a","b","b"]}`, false},
		{`{"names":["a","b"]}`, `{}`, false},
		{`{"flamegraph":{"total":"30"}}`, `{"flamegraph":{"total":"46"}}`, false},
		{`{"labelsSet":[{"labels":[{"value":"1"}]}]}`, `{"labelsSet":[{"labels":[{"value":"2"}]}]}`, false},
		{series, strings.ReplaceAll(series, ",", ", "), true},
		{series, strings.Replace(series, `"value":1`, `"value":2`, 1), false},
		{series, strings.Replace(series, "15", "30", 1), false},
	} {
		equal, differences := side(test.response).compareAnswers(side(test.original))
		if (equal == 1) != test.equal || equal+len(differences) != 1 {
			t.Errorf("%s and %s: %d are equal, and the differences are %q", test.original, test.response, equal, differences)
		}
	}
	if _, err := itemsOf([]byte(`{"flamegraph":{"total":"0"}}`)); err == nil {
		t.Error("an empty flame graph counts as an answer")
	}
}
