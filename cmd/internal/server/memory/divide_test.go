package memory_test

import (
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/server/memory"
)

const mib = 1 << 20

// For any limit, the parts fit into it or the plan reports the excess. Explicit sizes are kept, and more memory never makes a part smaller.
func TestDivide(t *testing.T) {
	for name, set := range map[string]memory.Sizes{
		"automatic": {}, "a small cache": {StoreCache: 16 * mib}, "a large cache": {StoreCache: 1024 * mib},
		"a budget": {Budget: 1024 * mib}, "tables": {Memtable: 64 * mib}, "all": {StoreCache: 100 * mib, Memtable: 32 * mib, IndexCache: 16 * mib, Answers: 128 * mib},
	} {
		t.Run(name, func(t *testing.T) {
			var before memory.Plan
			for limit := int64(64 * mib); limit < 8192*mib; limit += 37 * mib / 2 {
				p := memory.Divide(limit, set, true)
				outside := max(p.StoreCache+2*p.Memtable, 4*p.Memtable)
				if p.Go < limit/4 || p.Go+outside-p.Excess > limit*9/10 {
					t.Fatalf("limit %d: %+v", limit, p)
				}
				for _, size := range [][2]int64{
					{set.StoreCache, p.StoreCache}, {set.Memtable, p.Memtable}, {set.IndexCache, p.IndexCache}, {set.Answers, p.Answers},
				} {
					if size[1] <= 0 || size[0] != 0 && size[0] != size[1] || p.Budget > limit/2 {
						t.Fatalf("limit %d: set %+v, got %+v", limit, set, p.Sizes)
					}
				}
				if p.StoreCache < before.StoreCache || p.Memtable < before.Memtable || p.IndexCache < before.IndexCache || p.Answers < before.Answers {
					t.Fatalf("limit %d: %+v, with less memory %+v", limit, p, before)
				}
				before = p
			}
			if before.Requests != 512*mib || before.Excess != 0 {
				t.Errorf("8 GiB are not ample: %+v", before)
			}
		})
	}
	if p := memory.Divide(400*mib, memory.Sizes{}, true); p.Excess != 0 || p.Go != 200*mib || p.Requests != 128*mib {
		t.Errorf("400 MiB: %+v", p)
	}
	if p := memory.Divide(400*mib, memory.Sizes{StoreCache: 300 * mib}, true); p.Excess == 0 {
		t.Errorf("a cache of 300 MiB fits into 400 MiB: %+v", p)
	}
	if p := memory.Divide(1024*mib, memory.Sizes{}, true); p.IndexCache+p.Answers+p.Requests > p.Go {
		t.Errorf("1 GiB: the parts of Go's heap do not fit into it: %+v", p)
	}
	if p := memory.Divide(400*mib, memory.Sizes{}, false); p.Go != 360*mib {
		t.Errorf("a router: %+v", p)
	}
}

// Without cgo the stores are on Go's heap, so subtracting them from Go's limit would count them twice.
func TestStoresCountOnce(t *testing.T) {
	for _, test := range []struct {
		stores, cgo bool
		want        int64
	}{
		{stores: true, cgo: true, want: 200 * mib},
		{stores: true, cgo: false, want: 360 * mib},
		{stores: false, cgo: true, want: 360 * mib},
		{stores: false, cgo: false, want: 360 * mib},
	} {
		got := memory.Divide(400*mib, memory.Sizes{}, test.stores).GoLimit(test.cgo)
		if got != test.want {
			t.Errorf("stores %t, cgo %t: Go's limit = %d MiB, want %d", test.stores, test.cgo, got/mib, test.want/mib)
		}
	}
}

// Only the memory for responses depends on the machine. The caches follow the budget, which a container's limit caps.
func TestCachesFollowTheBudget(t *testing.T) {
	byDefault := [4]int64{1024, 384, 192, 64}
	for name, test := range map[string]struct {
		plan    memory.Plan
		want    [4]int64 // MiB of the budget, the block cache, the index cache and a memtable
		answers int64
	}{
		"a small machine":     {memory.Unlimited(1<<30, memory.Sizes{}), byDefault, 512},
		"a large machine":     {memory.Unlimited(24<<30, memory.Sizes{}), byDefault, 3 << 10},
		"a huge machine":      {memory.Unlimited(1<<50, memory.Sizes{}), byDefault, 16 << 10},
		"the chart's limit":   {memory.Divide(2<<30, memory.Sizes{}, true), byDefault, 512},
		"a large container":   {memory.Divide(16<<30, memory.Sizes{Answers: 100 * mib}, true), [4]int64{8192, 3072, 1536, 64}, 100},
		"a budget":            {memory.Unlimited(1<<30, memory.Sizes{Budget: 256 * mib}), [4]int64{256, 96, 48, 16}, 512},
		"a budget and a part": {memory.Unlimited(1<<30, memory.Sizes{Budget: 256 * mib, Memtable: 64 * mib}), [4]int64{256, 96, 48, 64}, 512},
		"a budget too large":  {memory.Divide(2<<30, memory.Sizes{Budget: 8 << 30}, true), byDefault, 512},
	} {
		p := test.plan
		if got := [4]int64{p.Budget / mib, p.StoreCache / mib, p.IndexCache / mib, p.Memtable / mib}; got != test.want || p.Answers != test.answers*mib {
			t.Errorf("%s: %v MiB and %d for responses, want %v and %d", name, got, p.Answers/mib, test.want, test.answers)
		}
	}
}

// Queries fill only a part of an automatic block cache, but all of one that the operator has sized.
func TestQueriesFillAnExplicitCache(t *testing.T) {
	for set, want := range map[memory.Sizes]int64{{}: 32, {Budget: 3200 * mib}: 100, {StoreCache: 1024 * mib}: 1024} {
		if got := memory.Unlimited(24<<30, set).QueryCache; got != want*mib {
			t.Errorf("%+v: queries get %d MiB, want %d", set, got/mib, want)
		}
	}
}
