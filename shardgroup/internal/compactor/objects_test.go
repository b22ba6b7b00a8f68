package compactor

import (
	"maps"
	"math"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

func jobOfSegments(created time.Time, tenants int) []schedule.Completion {
	return []schedule.Completion{{
		Shard: 1, Sources: slices.Repeat([]string{ulid.MustNewDefault(created).String()}, 20),
		NewBlocks: slices.Repeat([]*metastorev1.BlockMeta{{}}, tenants),
	}}
}

func TestShardsWaitForWhatFitsIntoAJob(t *testing.T) {
	now := time.Now()
	job := func(created time.Time, fitting int) []compaction.Job {
		return []compaction.Job{{Shard: 1, Sources: []string{ulid.MustNewDefault(created).String()}, Fitting: fitting}}
	}
	for name, test := range map[string]struct {
		next []compaction.Job
		want int
	}{
		"a heavier job": {job(now, 20), 20},
		"a retry":       {job(now, 0), 90},
		"old segments":  {job(now.Add(-time.Hour), 90), 0},
	} {
		var o objects
		o.created(job(now, 90), now)
		o.created(test.next, now)
		if o.awaited(1) != test.want || o.awaited(2) != 0 {
			t.Errorf("after %s the shards are %v, want %d", name, o.shards, test.want)
		}
	}
}

// The rate must be right from two minutes on, and again as soon as a backlog is gone.
func TestRateOfObjects(t *testing.T) {
	var o objects
	start := time.Now()
	o.restart(start)
	o.completed(jobOfSegments(start.Add(-time.Hour), 5000), start)
	var backlog []schedule.Completion
	for led := time.Second; led < time.Hour; led += time.Second {
		backlog = append(backlog, jobOfSegments(start.Add(led), 5)...)
		if led > 20*time.Minute && led < 40*time.Minute {
			continue
		}
		o.completed(backlog, start.Add(led))
		backlog = nil
		tolerance := 0.1
		if led >= 40*time.Minute { // The backlog's objects count as if they were a minute younger.
			tolerance = 2.5
		}
		rate := o.rate(led, start.Add(led))
		if (rate == nil) != (led < objectsKnownAfter) || rate != nil && math.Abs(*rate-25) > tolerance {
			t.Fatalf("the rate after %s is not 25", led)
		}
	}
}

func TestTenantsShareTheObjectsOfTheirJobs(t *testing.T) {
	var o objects
	start := time.Now()
	o.restart(start)
	finish := func(led time.Duration, level uint32, tenants ...string) {
		jobs := jobOfSegments(start.Add(led), 0)
		jobs[0].Was.Level = level
		for _, tenant := range tenants {
			jobs[0].NewBlocks = append(jobs[0].NewBlocks, &metastorev1.BlockMeta{Tenant: 1, StringTable: []string{"", tenant}})
		}
		o.completed(jobs, start.Add(led))
	}
	finish(0, 0, "gone")
	led := time.Duration(0)
	for ; led < 2*time.Hour; led += time.Second {
		finish(led, 0, "a", "b", "c", "d")
		finish(led, 0, "a")
		finish(led, 1, "b")
	}
	got := o.rateByTenant(led, start.Add(led))
	near := func(a, b float64) bool { return math.Abs(a-b) < 0.1 }
	if !maps.EqualFunc(got, map[string]float64{"a": 27, "b": 7, "c": 6, "d": 6, "gone": 0}, near) || !near(*o.rate(led, start.Add(led)), 46) {
		t.Errorf("the rates are %v", got)
	}

	for n := range countedTenantsMax {
		finish(led, 1, strconv.Itoa(n))
	}
	if got = o.rateByTenant(led, start.Add(led)); len(got) > countedTenantsMax || !near(got["a"], 27) {
		t.Errorf("%d tenants are counted, and the busiest has the rate %v", len(got), got["a"])
	}
	o.restart(start.Add(led))
	if got = o.rateByTenant(led, start.Add(led)); len(got) > 0 {
		t.Errorf("a new leader counts %d tenants", len(got))
	}
}
