package shardgroup_test

import (
	"fmt"
	"testing"
	"time"
)

// This tests the invariant large-jobs-are-light with the sizes that a real index returns. The symbols are as large as
// those of a Go service's CPU and heap profiles.
func TestJobsOfABacklogGrowOnlyIfTheyAreLight(t *testing.T) {
	t.Parallel()
	const profileBytes, cpu, heap = 5000, 10_000, 300_000
	for name, test := range map[string]struct {
		tenants      int
		firstSymbols uint64
		want         int
	}{
		"light tenants":                       {5, cpu, 40},
		"light tenants beside a heap profile": {5, heap, 20},
		"few tenants":                         {4, cpu, 40},
		"few tenants with a heap profile":     {4, heap, 20},
	} {
		t.Run(name, func(t *testing.T) {
			node, m, clock := openAt(t, nil)
			var tenants []string
			for n := range test.tenants {
				tenants = append(tenants, fmt.Sprint("tenant-", n))
			}
			for serial := range 40 {
				block := testBlock(serial, "", 1, 0, tenants...)
				block.Size = 0
				for i, d := range block.Datasets {
					d.Size = profileBytes + cpu
					if i == 0 {
						d.Size = profileBytes + test.firstSymbols
					}
					d.TableOfContents = []uint64{block.Size, block.Size + profileBytes, block.Size + profileBytes + 1000}
					block.Size += d.Size
				}
				add(t, node, m, block)
			}
			clock.advance(time.Minute)
			poll(t, node, 1) // This poll creates the job.
			jobs := poll(t, node, 1).GetPoll().GetCompactionJobs()
			if len(jobs) != 1 || len(jobs[0].GetSourceBlocks()) != test.want {
				t.Errorf("got %v, want one job of %d segments", jobs, test.want)
			}
		})
	}
}
