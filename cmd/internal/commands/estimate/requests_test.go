package estimate

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/base/usage"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// load has services that each push every 15 s, or all within the same second of every ten if they are aligned.
type load struct {
	tenants, services, shards int
	pushBytes                 uint64
	flush                     time.Duration
	aligned                   bool
	// heavyBytes is the size of one more service, which is in every segment of every shard.
	heavyBytes uint64
}

// listed returns the segments of half a minute.
func (l load) listed() traffic {
	seen, random := traffic{}, rand.New(rand.NewPCG(1, 1))
	add := func(at time.Duration, shard int, tenant, service string, bytes uint64) {
		seen.add(&metastorev1.BlockMeta{
			Id: ulid.MustNew(uint64(at.Truncate(l.flush).Milliseconds()), nil).String(), Shard: uint32(shard),
			StringTable: []string{"", tenant, service},
			Datasets:    []*metastorev1.Dataset{{Tenant: 1, Name: 2, Size: bytes, TableOfContents: []uint64{0, 5000}}, {Tenant: 1}},
		})
	}
	interval, window := pushInterval, pushInterval
	if l.aligned {
		interval, window = 10*time.Second, time.Second
	}
	for n := range l.tenants * l.services {
		shard := 1 + random.IntN(l.shards)
		for at := time.Duration(random.Int64N(int64(window))); at < 30*time.Second; at += interval {
			add(at, shard, fmt.Sprint(n/l.services), fmt.Sprint(n), l.pushBytes)
		}
	}
	for n := 0; l.heavyBytes > 0 && n < 60*l.shards; n++ {
		add(time.Duration(n/l.shards)*l.flush, 1+n%l.shards, "0", "heavy", l.heavyBytes)
	}
	return seen
}

// The expected rates for today of the first two cases were counted with a real Pyroscope.
func TestPredictedRequests(t *testing.T) {
	for name, test := range map[string]struct {
		load         load
		today, fewer float64
		verdict      string
	}{
		"many tenants":    {load{50, 10, 4, 20_000, segmentDuration, false, 0}, 27.5, 9.7, "USD a month"},
		"many shards":     {load{1, 100, 12, 20_000, segmentDuration, false, 0}, 6.3, 6.3, "(2.1 a second)"},
		"aligned agents":  {load{12, 10, 4, 6000, segmentDuration, true, 0}, 2.1, 1.1, "little to gain"},
		"heavy":           {load{1, 1000, 4, 100_000, segmentDuration, false, 0}, 8.4, 8.4, "little to gain"},
		"long segments":   {load{1, 1000, 4, 100_000, time.Second, false, 0}, 4.2, 4.2, "little to gain"},
		"a heavy service": {load{50, 10, 4, 20_000, segmentDuration, false, 200_000}, 27.5, 13.9, "would save"},
	} {
		seen := test.load.listed()
		e := estimate{SegmentsPerSecond: 1}
		e.objectsToday, e.objectsWithSkerry = seen.objects(10)
		_, e.objectsAtBest = seen.objects(manyServices)
		e.price(usage.RequestPrices{Put: 9, Get: 1})
		near := func(got, want float64) bool { return math.Abs(got/want-1) < 0.15 }
		if !near(e.RequestsToday.CostPerMonth, 25.92*test.today) || !near(e.RequestsWithSkerry.PutsPerSecond, test.fewer) ||
			!strings.Contains(e.Verdict, test.verdict) {
			t.Errorf("%s: today %s; then %s; %s", name, e.RequestsToday, e.RequestsWithSkerry, e.Verdict)
		}
	}
}

// One burst of segments says nothing about their rate, so the command must list them again.
func TestBurstsAreWatchedUntilTheyRepeat(t *testing.T) {
	seen := load{12, 10, 1, 6000, segmentDuration, true, 0}.listed()
	burst := traffic{1: {segments: seen[1].segments[:2]}}
	if burst.measured(time.UnixMilli(9000)) || !burst.measured(time.UnixMilli(60_000)) {
		t.Error("a single burst must be enough only once the shard is idle")
	}
	burst.keepLonger(seen)
	burst.keepLonger(traffic{1: {}})
	if rate := burst.segmentsPerSecond(); !burst.measured(time.UnixMilli(21_000)) || rate != 0.2 {
		t.Errorf("bursts of two segments in ten seconds give %g a second", rate)
	}
}
