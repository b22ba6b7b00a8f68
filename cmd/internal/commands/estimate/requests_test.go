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

// The expected rates of the first two cases were counted with a real Pyroscope.
func TestPredictedRequests(t *testing.T) {
	for name, test := range map[string]struct {
		tenants, services, shards int
		pushBytes                 uint64
		flush                     time.Duration
		today, fewer              float64
		verdict                   string
	}{
		"many tenants":  {50, 10, 4, 20_000, segmentDuration, 27.5, 9.7, "would save"},
		"many shards":   {1, 100, 12, 20_000, segmentDuration, 6.3, 6.3, "(2.0 a second)"},
		"heavy":         {1, 1000, 4, 100_000, segmentDuration, 8.4, 8.4, "little to gain"},
		"long segments": {1, 1000, 4, 100_000, time.Second, 4.2, 4.2, "little to gain"},
	} {
		seen, random := newTraffic(), rand.New(rand.NewPCG(1, 1))
		for n := range test.tenants * test.services {
			at := time.Duration(random.Int64N(int64(pushInterval))).Truncate(test.flush)
			seen.add(&metastorev1.BlockMeta{
				Id: ulid.MustNew(uint64(at.Milliseconds()), nil).String(), Shard: uint32(1 + random.IntN(test.shards)),
				StringTable: []string{"", fmt.Sprint(n / test.services), fmt.Sprint(n)},
				Datasets:    []*metastorev1.Dataset{{Tenant: 1, Name: 2, Size: test.pushBytes}, {Tenant: 1}},
			})
		}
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
