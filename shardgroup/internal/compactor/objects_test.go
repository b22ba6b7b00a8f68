package compactor

import (
	"math"
	"slices"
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
