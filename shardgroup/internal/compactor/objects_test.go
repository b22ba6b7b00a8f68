package compactor

import (
	"math"
	"slices"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/planner/schedule"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

func jobOfSegments(created time.Time, tenants int, blockBytes uint64) []schedule.Completion {
	return []schedule.Completion{{
		Shard: 1, Sources: slices.Repeat([]string{ulid.MustNewDefault(created).String()}, 20),
		NewBlocks: slices.Repeat([]*metastorev1.BlockMeta{{Size: blockBytes}}, tenants),
	}}
}

func TestShardsWaitOnlyWhereThatSavesObjects(t *testing.T) {
	now := time.Now()
	for name, job := range map[string][]schedule.Completion{
		"few tenants":    jobOfSegments(now, 4, 1<<20),
		"large segments": jobOfSegments(now, 5, 8<<20),
		"old segments":   jobOfSegments(now.Add(-time.Hour), 5, 1<<20),
	} {
		var o objects
		o.completed(jobOfSegments(now, 5, 7<<20), now)
		if !o.isShared(1) || o.isShared(2) {
			t.Fatalf("the shared shards are %v", o.shared)
		}
		o.completed(job, now)
		if o.isShared(1) {
			t.Errorf("a shard with %s waits", name)
		}
	}
}

func TestOneTenantCanShareAShard(t *testing.T) {
	block := &metastorev1.BlockMeta{StringTable: []string{"", "a", "b", "c", "d", "e"}}
	for name := range int32(6) {
		block.Datasets = append(block.Datasets, &metastorev1.Dataset{Name: name}, &metastorev1.Dataset{Name: name})
		if got := haveManyServices([]*metastorev1.BlockMeta{block}); got != (name == 5) {
			t.Errorf("%d services are many: %t", name, got)
		}
	}
}

func TestRateOfObjects(t *testing.T) {
	var o objects
	for start, led := time.Now(), time.Second; led < time.Hour; led += time.Second {
		o.completed(jobOfSegments(start, 5, 1), start.Add(led))
		rate := o.rate(led, start.Add(led))
		if (rate == nil) != (led < objectsKnownAfter) || rate != nil && math.Abs(*rate-25) > 0.1 {
			t.Fatalf("the rate after %s is not 25", led)
		}
	}
}
