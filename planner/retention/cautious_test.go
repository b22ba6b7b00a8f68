package retention

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/skerrydb/skerry/internal/patterns"
)

// For every tenant, also one that no override names, the result has exactly the more cautious of the two values.
func TestCautiousKeepsWhatEitherKeeps(t *testing.T) {
	keys := []string{"anna", "audit-eu", "audit-*", "bert"}
	random := rand.New(rand.NewPCG(1, 2))
	draw := func() Periods {
		p := Periods{
			Default: time.Duration(random.IntN(4)), DefaultBytes: random.Uint64N(4),
			Overrides: map[string]time.Duration{}, Bytes: map[string]uint64{}, Doubts: map[string]string{},
		}
		for _, key := range keys {
			if random.IntN(3) == 0 {
				p.Overrides[key] = time.Duration(random.IntN(4))
			}
			if random.IntN(3) == 0 {
				p.Bytes[key] = random.Uint64N(4)
			}
			if random.IntN(10) == 0 {
				p.Doubts[key] = "line 3"
			}
		}
		p.Patterns = patterns.Among(slices.AppendSeq(slices.Collect(maps.Keys(p.Overrides)), maps.Keys(p.Bytes)))
		return p
	}
	for range 2000 {
		p, q := draw(), draw()
		both := p.Cautious(q)
		for _, tenant := range append(keys, "audit-us", "other") {
			period, limit := max(p.Of(tenant), q.Of(tenant)), max(p.BytesOf(tenant), q.BytesOf(tenant))
			if p.Of(tenant) == 0 || q.Of(tenant) == 0 {
				period = 0
			}
			if p.BytesOf(tenant) == 0 || q.BytesOf(tenant) == 0 {
				limit = 0
			}
			if both.Of(tenant) != period || both.BytesOf(tenant) != limit {
				t.Fatalf("%s has %d and %d, want %d and %d, from\n%v\n%v", tenant, both.Of(tenant), both.BytesOf(tenant), period, limit, p, q)
			}
		}
	}
}
