package compaction

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner"
)

func TestMerges(t *testing.T) {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	each := func(change func(*Finished)) func(*Partition) {
		return func(p *Partition) {
			for i := range p.Blocks {
				change(&p.Blocks[i])
			}
		}
	}
	heavySymbols := func(datasetBytes uint64) func(*Partition) {
		return func(p *Partition) {
			p.DatasetBytes = datasetBytes
			each(func(b *Finished) { b.SymbolBytes = 1500 << 10 })(p)
		}
	}
	for name, test := range map[string]struct {
		change func(*Partition)
		age    time.Duration
		want   string
	}{
		"small blocks":       {func(*Partition) {}, time.Hour, "[21]"},
		"just ended":         {func(*Partition) {}, time.Minute, "[]"},
		"still compacted":    {func(p *Partition) { p.Blocks[20].Level = 2 }, time.Hour, "[]"},
		"a stuck block":      {func(p *Partition) { p.Blocks[20].Level = 2 }, MergeLatest, "[20]"},
		"merged before":      {each(func(b *Finished) { b.Level = 4 }), time.Hour, "[]"},
		"too few":            {func(p *Partition) { p.Blocks = p.Blocks[:2] }, time.Hour, "[]"},
		"about to expire":    {func(p *Partition) { p.Retention = 48 * time.Hour }, 25 * time.Hour, "[]"},
		"expires later":      {func(p *Partition) { p.Retention = 48 * time.Hour }, 23 * time.Hour, "[21]"},
		"medium datasets":    {each(func(b *Finished) { b.ProfileBytes = mergeDatasetBytes / 10 }), time.Hour, "[7 7 7]"},
		"large datasets":     {each(func(b *Finished) { b.ProfileBytes = mergeDatasetBytes / 2 }), time.Hour, "[]"},
		"many symbols":       {each(func(b *Finished) { b.SymbolBytes = mergeDatasetBytes / 2 }), time.Hour, "[7 7 7]"},
		"many services":      {each(func(b *Finished) { b.Bytes = mergeJobBytes / 6 }), time.Hour, "[6 5 5 5]"},
		"much memory":        {each(func(b *Finished) { b.Bytes = 4 << 20 }), time.Hour, "[11 10]"},
		"heavy symbols":      {heavySymbols(32 << 20), 5 * time.Hour, "[7 7 7]"},
		"a higher setting":   {heavySymbols(128 << 20), 5 * time.Hour, "[21]"},
		"job-bytes":          {func(p *Partition) { p.JobBytes = 14_000 }, time.Hour, "[7 7 7]"},
		"unknown sizes":      {each(func(b *Finished) { b.Bytes = 0 }), time.Hour, "[]"},
		"an impossible size": {func(p *Partition) { p.Blocks[7].Bytes = math.MaxUint64 }, time.Hour, "[7 13]"},
		"a date in future":   {func(p *Partition) { p.Blocks[7].MaxTime = math.MaxInt64 }, time.Hour, "[7 13]"},
		"a date in the past": {func(p *Partition) { p.Blocks[7].MinTime = math.MinInt64 }, time.Hour, "[20]"},
		"a deleted service":  {func(p *Partition) { p.Cutoffs = []uint64{uint64(p.Blocks[4].MinTime)} }, time.Hour, "[5 16]"},
	} {
		p := Partition{Tenant: "acme", Shard: 1, End: planner.Time(start.Add(6 * time.Hour).UnixNano())}
		for i := range time.Duration(21) {
			at := start.Add(i * 1000 * time.Second)
			p.Blocks = append(p.Blocks, Finished{ulid.MustNewDefault(at).String(), 3, at.UnixMilli(), at.UnixMilli() + 1e6, 2000, 500, 500, ""})
		}
		test.change(&p)
		merges, err := Merges(p, p.End.Add(test.age))
		var sizes []int
		for _, merge := range merges {
			sizes = append(sizes, len(merge.Sources))
		}
		if err != nil || fmt.Sprint(sizes) != test.want {
			t.Errorf("%s: jobs of %v blocks, want %s (%v)", name, sizes, test.want, err)
		}
	}
}

// This tests the invariant early-merges-are-final, and that recent data keeps the small bound.
func TestOlderDataIsMergedFurther(t *testing.T) {
	start := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	end := planner.Time(start.Add(6 * time.Hour).UnixNano())
	const old = MergeLatest + MergeAfter // The last block ends 400 s after its partition.
	for name, test := range map[string]struct {
		blocks         int
		dataset, bound uint64
		age, expires   time.Duration
		want           string
	}{
		"tiny and recent":       {22, 10 << 10, 32 << 20, time.Hour, 0, "[22] 0 0"},
		"small and recent":      {22, 200 << 10, 32 << 20, time.Hour, old, "[] 0 0"},
		"partly recent":         {22, 200 << 10, 32 << 20, MergeLatest, old, "[] 0 0"},
		"small and old":         {22, 200 << 10, 32 << 20, old, 0, "[22] 0 0"},
		"after an upgrade":      {22, 200 << 10, 0, time.Hour, 0, "[5 5 4 4 4] 0 0"},
		"ordinary and old":      {22, 2 << 20, 32 << 20, old, 0, "[11 11] 0 0"},
		"ordinary, small bound": {22, 2 << 20, 0, old, 0, "[] 22 0"},
		"two large blocks":      {2, 2 << 20, 0, old, 0, "[] 2 0"},
		"two blocks":            {2, 10 << 10, 32 << 20, old, 0, "[] 0 2"},
	} {
		p := Partition{Tenant: "acme", End: end, DatasetBytes: test.bound}
		for i := range test.blocks {
			at := start.Add(time.Duration(i) * 1000 * time.Second)
			p.Blocks = append(p.Blocks, Finished{
				ulid.MustNewDefault(at).String(), 3, at.UnixMilli(), at.UnixMilli() + 1e6, 2 * test.dataset, test.dataset, 100, "",
			})
		}
		plan, err := PlanMerges(p, end.Add(test.age))
		var sizes []int
		for _, merge := range plan.Merges {
			sizes = append(sizes, len(merge.Sources))
		}
		got, expires := fmt.Sprint(sizes, plan.TooLarge, plan.TooFew), max(plan.Expires, end).Sub(end)
		if err != nil || got != test.want || expires != test.expires {
			t.Errorf("%s: %s until %s, want %s until %s (%v)", name, got, expires, test.want, test.expires, err)
		}
	}
}
