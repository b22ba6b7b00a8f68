package flamegraphs

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"reflect"
	"time"

	"github.com/skerrydb/skerry/bench/result"
)

// totals holds the parts of the responses that must not depend on the blocks.
type totals struct {
	Flamegraph struct{ Total string }
	Series     []struct{ Points []struct{ Value float64 } }
	Names      []string
}

// kinds are the queries, with their own fields of the request.
var kinds = []struct{ name, method, fields string }{
	{"flame graph", "SelectMergeStacktraces", profileType + `"labelSelector":%q`},
	{"series", "SelectSeries", profileType + `"step":60,"labelSelector":%q`},
	{"label values", "LabelValues", `"name":"pod","matchers":[%q]`},
}

const profileType = `"profileTypeID":"process_cpu:cpu:nanoseconds:cpu:nanoseconds",`

// compare sends the same queries to tenants with the same profiles. It prints the first tenant's median time, and for
// each other tenant the median of its ratios to the first.
func (r *rig) compare(s scenario, tenants []string) {
	selectors := []string{`{service_name="service-0"}`, `{}`}
	if len(s.services) > 1 {
		selectors = append(selectors, `{service_name="service-1"}`)
	}
	for _, span := range []time.Duration{5 * time.Minute, time.Hour, day, 7 * day} {
		for _, selector := range selectors {
			if span > s.length {
				return
			}
			fmt.Printf("  %-9s %-27s", span, selector)
			for _, kind := range kinds {
				columns := r.measure(s, tenants, span, kind.method, fmt.Sprintf(kind.fields, selector))
				fmt.Printf(" | %s %6.1f ms %.2f", kind.name, columns[0], columns[1:])
			}
			fmt.Println()
		}
	}
}

func (r *rig) measure(s scenario, tenants []string, span time.Duration, method, fields string) (medians []float64) {
	columns, random := make([][]float64, len(tenants)), rand.New(rand.NewPCG(1, 1))
	rounds := *repeats
	if span >= day {
		rounds = 5
	}
	if span > day {
		rounds = 3
	}
	for range rounds {
		to := end.Add(-time.Duration(random.Int64N(int64(s.length-span) + 1)))
		request := fmt.Appendf(nil, `{%s,"start":%d,"end":%d}`, fields, to.Add(-span).UnixMilli(), to.UnixMilli())
		took, found := make([]float64, len(tenants)), make([]totals, len(tenants))
		for _, i := range random.Perm(len(tenants)) {
			began := time.Now()
			response, err := r.reader.call(tenants[i], "querier.v1.QuerierService/"+method, request)
			took[i] = time.Since(began).Seconds() * 1000
			check(r.b, err)
			check(r.b, json.Unmarshal(response, &found[i]))
		}
		columns[0] = append(columns[0], took[0])
		for i := 1; i < len(tenants); i++ {
			columns[i] = append(columns[i], took[i]/took[0])
			if !reflect.DeepEqual(found[i], found[0]) || reflect.DeepEqual(found[0], totals{}) {
				r.b.Fatalf("%s %s: %s has %v, and %s has %v", method, request, tenants[0], found[0], tenants[i], found[i])
			}
		}
	}
	for _, column := range columns {
		medians = append(medians, median(column))
	}
	return medians
}

func median(sample []float64) float64 { return result.Median(sample).Estimate }
