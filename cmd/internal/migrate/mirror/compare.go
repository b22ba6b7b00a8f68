package mirror

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Outcome is the result of sending the same query to both metastores, the source and the target.
type Outcome string

// These are the outcomes, from best to worst. A query gets the worst outcome of its blocks.
const (
	// Equal responses have the same blocks, datasets and label values.
	Equal Outcome = "equal"
	// Lagging means that the responses differed only because the mirror had not yet copied a change from one index to the other.
	Lagging Outcome = "lag"
	// Late means that the responses differ in data that arrived more than a day late. Pyroscope's queries miss such data.
	Late Outcome = "late_data"
	// Different responses differ in any other way.
	Different Outcome = "different"
)

// Outcomes lists all outcomes, from best to worst.
var Outcomes = []Outcome{Equal, Lagging, Late, Different}

const (
	// lateAfter is how far outside a query's time range Pyroscope looks for blocks. Pyroscope compares the range with the timestamp
	// in each block's id.
	lateAfter = 24 * time.Hour
	// latenciesKept is the number of recent queries from which percentiles are computed.
	latenciesKept = 10_000
	// examplesKept bounds the examples of each outcome.
	examplesKept = 10
)

// comparison sends random queries to both sides.
type comparison struct {
	mirror *Mirror
	// tenants holds the tenants that have not been queried yet in this round, in random order. Each round queries every tenant once.
	tenants []string

	mu        sync.Mutex
	outcomes  map[Outcome]uint64
	examples  []string
	latencies [2][]time.Duration
}

// Comparison summarizes the queries that -compare has sent to both metastores so far.
type Comparison struct {
	Outcomes map[Outcome]uint64
	Examples []string
	// Source and Target hold the median and the 99th percentile latency of recent queries.
	Source, Target [2]time.Duration
}

// Comparison returns the results of -compare so far.
func (m *Mirror) Comparison() Comparison {
	c := m.comparison
	c.mu.Lock()
	defer c.mu.Unlock()
	return Comparison{Outcomes: maps.Clone(c.outcomes), Examples: slices.Clone(c.examples), Source: percentiles(c.latencies[0]),
		Target: percentiles(c.latencies[1])}
}

func percentiles(latencies []time.Duration) [2]time.Duration {
	if len(latencies) == 0 {
		return [2]time.Duration{}
	}
	sorted := slices.Sorted(slices.Values(latencies))
	return [2]time.Duration{sorted[len(sorted)/2], sorted[len(sorted)*99/100]}
}

// run sends one random query to both sides, and records the outcome.
func (c *comparison) run(ctx context.Context) error {
	request, err := c.draw(ctx)
	if err != nil || request == nil {
		return err
	}
	outcome, detail, err := c.compare(ctx, request)
	if err == nil && outcome == Different {
		err = c.mirror.refreshDeletions(ctx)
	}
	// Pyroscope's metastore still has the data of a tenant that was deleted in Skerry.
	if _, deleted := c.mirror.deleted.of(request.TenantId[0]); deleted || err != nil {
		return err
	}
	c.mirror.metrics.compared.WithLabelValues(string(outcome)).Inc()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.outcomes[outcome]++
	if (outcome == Late || outcome == Different) && c.outcomes[outcome] <= examplesKept {
		example := fmt.Sprintf("%s: tenant %q, %s from %s to %s: %s", outcome, request.TenantId[0], request.Query,
			time.UnixMilli(request.StartTime).UTC().Format(time.RFC3339Nano), time.UnixMilli(request.EndTime).UTC().Format(time.RFC3339Nano), detail)
		c.examples = append(c.examples, example)
		c.mirror.options.Note(example)
	}
	return nil
}

// comparedLabels are the labels that Pyroscope's own queries select and ask for.
var comparedLabels = []string{"service_name", "__profile_type__"}

// draw builds a random query from real data: a tenant, a time range, and matchers for label values in that range.
func (c *comparison) draw(ctx context.Context) (*metastorev1.QueryMetadataRequest, error) {
	if len(c.tenants) == 0 {
		tenants, err := c.mirror.allTenants(ctx)
		if err != nil || len(tenants) == 0 {
			return nil, err
		}
		rand.Shuffle(len(tenants), func(i, j int) { tenants[i], tenants[j] = tenants[j], tenants[i] })
		c.tenants = tenants
	}
	tenant := c.tenants[0]
	c.tenants = c.tenants[1:]
	data, err := c.mirror.dataRange(ctx, tenant)
	if err != nil || data.from > data.to {
		return nil, err
	}
	lengths := []time.Duration{time.Minute, 15 * time.Minute, time.Hour, 6 * time.Hour}
	request := &metastorev1.QueryMetadataRequest{TenantId: data.tenants, EndTime: data.to, Query: "{}", Labels: comparedLabels}
	// Most real queries end at the present time, so half of the generated queries end at the newest data.
	if rand.N(2) == 0 {
		request.EndTime -= int64(rand.Uint64N(max(data.span(), 1)))
	}
	request.StartTime = min(request.EndTime-lengths[rand.N(len(lengths))].Milliseconds(), request.EndTime)
	response, err := c.mirror.skerry.queries.QueryMetadataLabels(ctx, labelsRequest(request))
	if err != nil || len(response.GetLabels()) == 0 {
		return request, err
	}
	var matchers []string
	for _, label := range response.GetLabels()[rand.N(len(response.GetLabels()))].GetLabels() {
		switch rand.N(4) {
		case 0:
			matchers = append(matchers, label.GetName()+"="+strconv.Quote(label.GetValue()))
		case 1:
			matchers = append(matchers, label.GetName()+"!="+strconv.Quote(label.GetValue()))
		case 2:
			matchers = append(matchers, label.GetName()+"=~"+strconv.Quote(regexp.QuoteMeta(label.GetValue())+".*"))
		}
	}
	request.Query = "{" + strings.Join(matchers, ",") + "}"
	return request, nil
}

func labelsRequest(r *metastorev1.QueryMetadataRequest) *metastorev1.QueryMetadataLabelsRequest {
	return &metastorev1.QueryMetadataLabelsRequest{TenantId: r.TenantId, StartTime: r.StartTime, EndTime: r.EndTime, Query: r.Query, Labels: r.Labels}
}

// both sends a query to the source and to the target, in random order, and records the latencies.
func (c *comparison) both(ctx context.Context, request *metastorev1.QueryMetadataRequest) (found [2]blocks, err error) {
	sides := [2]*Side{c.mirror.source, c.mirror.target}
	for _, i := range rand.Perm(2) {
		started := time.Now()
		found[i], err = sides[i].query(ctx, request)
		if err != nil {
			return found, err
		}
		took := time.Since(started)
		c.mirror.metrics.latency.WithLabelValues([]string{"source", "target"}[i]).Observe(took.Seconds())
		c.mu.Lock()
		c.latencies[i] = append(c.latencies[i][max(0, len(c.latencies[i])-latenciesKept+1):], took)
		c.mu.Unlock()
	}
	return found, nil
}

// oneSided returns the blocks that only one of two responses has.
func oneSided(found [2]blocks) blocks {
	only := blocks{}
	for i, response := range found {
		for id, block := range response {
			if found[1-i][id] == nil {
				only[id] = block
			}
		}
	}
	return only
}

func (c *comparison) compare(ctx context.Context, request *metastorev1.QueryMetadataRequest) (Outcome, string, error) {
	found, err := c.both(ctx, request)
	if err != nil {
		return "", "", err
	}
	for id, block := range found[0] {
		if other := found[1][id]; other != nil && !sameBlock(block, other) {
			return Different, "block " + id + " has different datasets or labels on the two sides", nil
		}
	}
	only := oneSided(found)
	if len(only) > 0 {
		return c.explain(ctx, request, only)
	}
	var values [2][]string
	for i, side := range []*Side{c.mirror.source, c.mirror.target} {
		values[i], err = labelValues(ctx, side, labelsRequest(request))
		if err != nil {
			return "", "", err
		}
	}
	if slices.Equal(values[0], values[1]) {
		return Equal, "", nil
	}
	// The label values may differ only because blocks arrived after the block queries above. Repeat those queries to find out.
	again, err := c.both(ctx, request)
	if err != nil || len(oneSided([2]blocks{found[0], again[0]}))+len(oneSided(again)) > 0 {
		return Lagging, "", err
	}
	return Different, fmt.Sprintf("the blocks are the same, but their label sets differ: %d in the source, %d in the target",
		len(values[0]), len(values[1])), nil
}

func labelValues(ctx context.Context, side *Side, request *metastorev1.QueryMetadataLabelsRequest) ([]string, error) {
	response, err := side.queries.QueryMetadataLabels(ctx, request)
	var sets []string
	for _, set := range response.GetLabels() {
		var pairs []string
		for _, label := range set.GetLabels() {
			pairs = append(pairs, label.GetName()+"="+strconv.Quote(label.GetValue()))
		}
		slices.Sort(pairs)
		sets = append(sets, strings.Join(pairs, ","))
	}
	slices.Sort(sets)
	return slices.Compact(sets), err
}

// explain classifies a difference between the two metastores' responses. It runs the mirror's copying step for the blocks that only
// one metastore has listed, and then repeats the query. If the difference disappears, the mirror was only lagging.
func (c *comparison) explain(ctx context.Context, request *metastorev1.QueryMetadataRequest, only blocks) (Outcome, string, error) {
	m, differing := c.mirror, suspects{}
	for id, block := range only {
		differing[placeOf(block)] = append(differing[placeOf(block)], id)
	}
	work := &pass{Mirror: m, unsaved: suspects{}}
	if err := work.reconcile(ctx, differing, nil); err != nil {
		return "", "", err
	}
	if err := work.flush(ctx); err != nil {
		return "", "", err
	}
	found, err := c.both(ctx, request)
	if err != nil {
		return "", "", err
	}
	outcome, detail := Lagging, ""
	for id, block := range oneSided(found) {
		if only[id] == nil {
			continue
		}
		inSource, err := m.source.lookUp(ctx, placeOf(block), []string{id})
		if err != nil {
			return "", "", err
		}
		lister := m.source
		if found[0][id] == nil {
			lister = m.target
		}
		switch {
		case len(inSource) == 0:
			// This is only lag: the source has compacted the block since the first query, or a client has added it directly to the target.
		case lister == m.skerry && isLate(id, request):
			outcome, detail = Late, "Pyroscope's response lacks block "+id+", whose data is timestamped more than a day away from the block's creation"
		default:
			return Different, fmt.Sprintf("only %s lists block %s", lister, id), nil
		}
	}
	return outcome, detail, nil
}

func isLate(block string, request *metastorev1.QueryMetadataRequest) bool {
	id, err := metastorev1.ParseID(block)
	made := id.Timestamp()
	return err == nil && (made.Sub(time.UnixMilli(request.EndTime)) > lateAfter || time.UnixMilli(request.StartTime).Sub(made) > lateAfter)
}
