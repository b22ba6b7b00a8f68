package load

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func wantNear(t *testing.T, what string, got, want float64) {
	t.Helper()
	if !(math.Abs(got-want) <= want/20) {
		t.Errorf("%s: %g, want %g", what, got, want)
	}
}

func TestRatesFollowTheCalls(t *testing.T) {
	now := time.Unix(1, 0)
	m := NewMeter(now)
	after := func(seconds, adds int) float64 {
		for range seconds {
			now = now.Add(time.Second)
			if adds > 0 {
				m.Added("", 1, adds, 1000*adds)
			}
			m.Fade(now, time.Minute)
		}
		return append(m.Samples(now, 10), nil)[0].GetLoad().GetAdds()
	}
	wantNear(t, "right after a start", after(3, 100), 100)
	wantNear(t, "later", after(597, 100), 100)
	wantNear(t, "a window without adds", after(60, 0), 100/math.E)
	after(1800, 0)
	if len(m.spans) > 0 {
		t.Error("it is never forgotten")
	}
}

func TestReadsCountWhereTheyWorked(t *testing.T) {
	const tenants, streams = clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM
	m := NewMeter(time.Unix(1, 0))
	lo, hi := clusterv1.TenantSpan("a")
	m.Read([]*clusterv1.RangeRef{{Keyspace: tenants, Lo: lo, Hi: hi}, {Keyspace: streams, Hi: 1 << 62}, {Keyspace: streams, Lo: 1 << 62}},
		&Effort{tenants: 8000, streams: 2000}, time.Second)
	samples := m.Samples(time.Unix(2, 0), 100)
	for i, want := range []float64{0.8, 0.05, 0.15} {
		wantNear(t, fmt.Sprint(samples[i]), samples[i].GetLoad().GetQuerySeconds(), want)
	}
}

// However many tenants there are, the memory and the number of samples stay bounded, and no load goes uncounted. A hot tenant that
// appears late is still found.
func TestManyTenants(t *testing.T) {
	m := NewMeter(time.Unix(1, 0))
	for i := range 4 * spansMost {
		m.Added(fmt.Sprint(i), 1, 1, 0)
		if i >= 3*spansMost {
			m.Added("hot", 1, 1, 0)
		}
	}
	samples, all := m.Samples(time.Unix(2, 0), 100), &nodev1.Load{}
	for _, s := range samples {
		all.Add(s.GetLoad())
	}
	hot := slices.IndexFunc(samples, func(s *nodev1.LoadSample) bool { return s.GetFirst() == clusterv1.TenantPoint("hot", 1) })
	if len(m.spans) > spansMost || len(samples) > 200 || all.GetAdds() != 5*spansMost || hot < 0 {
		t.Fatalf("%d spans, %d samples with %v; the hot one is %d", len(m.spans), len(samples), all, hot)
	}
	wantNear(t, "the hot one", samples[hot].GetLoad().GetAdds(), spansMost)
}

func TestManyPoints(t *testing.T) {
	points := []point{{0, 1, 1}, {1, 1000, 1000}}
	for at := range uint64(3 * pointsMost) {
		points = tally(points, point{2 + at, 1, 1})
	}
	all := uint64(0)
	for _, p := range points {
		all += p.bytes
	}
	if len(points) > pointsMost || all != 1001+3*pointsMost || points[1] != (point{1, 1000, 1000}) {
		t.Errorf("%d points with %d bytes, beginning with %v", len(points), all, points[:3])
	}
}

func TestResultsCountWhereTheirJobRan(t *testing.T) {
	start := time.Now()
	m := NewMeter(start)
	m.Compacted("a", 7, 1)
	m.Compacted("b", 7, 1)
	m.Compacted("a", 7, 2)
	got := map[uint64]float64{}
	for _, sample := range m.Samples(start.Add(time.Second), 100) {
		got[sample.GetFirst()] = sample.GetLoad().GetResults()
		if sample.GetLoad().GetAdds() != 0 || sample.GetLoad().WriteProcessors() == 0 {
			t.Errorf("results must be load, but no adds: %v", sample)
		}
	}
	if len(got) != 2 || got[clusterv1.StreamPoint(7)] != 2 || got[clusterv1.TenantPoint("a", 7)] != 1 {
		t.Errorf("got %v, want 2 results a second for the stream and 1 for the tenant's shard", got)
	}
}
