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
		"tables": {Memtable: 64 * mib}, "all": {StoreCache: 100 * mib, Memtable: 32 * mib, IndexCache: 16 * mib, Answers: 128 * mib},
	} {
		t.Run(name, func(t *testing.T) {
			var before memory.Plan
			var last int64
			for limit := int64(64 * mib); limit < 8192*mib; limit += 37 * mib / 2 {
				p := memory.Divide(limit, set, true)
				outside := max(p.StoreCache+2*p.Memtable, 4*p.Memtable)
				if p.Go < limit/4 || p.Go+outside-p.Excess > limit*9/10 {
					t.Fatalf("limit %d: %+v", limit, p)
				}
				if set.Or(p.Sizes) != p.Sizes {
					t.Fatalf("limit %d: set %+v, got %+v", limit, set, p.Sizes)
				}
				if p.StoreCache < before.StoreCache || p.Memtable < before.Memtable || p.IndexCache < before.IndexCache || p.Answers < before.Answers {
					t.Fatalf("limit %d: %+v, with less memory %+v", limit, p, before)
				}
				before, last = p, limit
			}
			ample := memory.Ample
			ample.StoreCache, ample.Answers, ample.IndexCache = last/8/mib*mib, before.Go/4/mib*mib, before.Go/8/mib*mib
			if before.Sizes != set.Or(ample) || before.Excess != 0 {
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

func TestMemoryGrowsWithTheMachine(t *testing.T) {
	for machine, want := range map[int64]int64{1024 * mib: 512 * mib, 24 << 30: 3 << 30, 1 << 50: 16 << 30} {
		if got := memory.Unlimited(machine, memory.Sizes{}).Answers; got != want {
			t.Errorf("a machine with %d MiB: %d MiB", machine/mib, got/mib)
		}
	}
	for machine, want := range map[int64][2]int64{1 << 30: {256 * mib, 64 * mib}, 24 << 30: {3 << 30, 1536 * mib}, 512 << 30: {16 << 30, 4 << 30}} {
		if got := memory.Unlimited(machine, memory.Sizes{}); [2]int64{got.StoreCache, got.IndexCache} != want {
			t.Errorf("a machine with %d MiB gets %+v", machine/mib, got.Sizes)
		}
	}
	if got := memory.Unlimited(24<<30, memory.Sizes{Answers: 100 * mib}).Answers; got != 100*mib {
		t.Errorf("a setting of 100 MiB became %d MiB", got/mib)
	}
}
