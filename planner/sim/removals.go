package sim

import (
	"slices"

	"github.com/skerrydb/skerry/planner/compaction"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// removals is what the tables know about deleted and expired data. Times are in Unix milliseconds.
type removals struct {
	// cutoffs holds the results of CutoffsOf, and deleted the latest cutoff of each deleted tenant.
	cutoffs map[string][]uint64
	deleted map[string]uint64
	// gone marks the removed blocks, and tombstoned the results that have a tombstone although they were never added.
	gone, tombstoned map[string]bool
}

func newRemovals() removals {
	return removals{map[string][]uint64{}, map[string]uint64{}, map[string]bool{}, map[string]bool{}}
}

// DeleteTenant removes a tenant's blocks up to a cutoff, for good. Segments stay, because tenants share them.
func (t *Tables) DeleteTenant(tenant string, cutoff uint64) {
	t.deleted[tenant] = max(t.deleted[tenant], cutoff)
	t.addCutoff("", cutoff)
	t.Expire(tenant, cutoff)
}

// DeleteService records the deletion of one of a tenant's services. All blocks stay.
func (t *Tables) DeleteService(tenant string, cutoff uint64) {
	t.addCutoff("", cutoff)
	t.addCutoff(tenant, cutoff)
}

func (t *Tables) addCutoff(tenant string, cutoff uint64) {
	at, _ := slices.BinarySearch(t.cutoffs[tenant], cutoff)
	t.cutoffs[tenant] = slices.Insert(t.cutoffs[tenant], at, cutoff)
}

// Expire removes a tenant's blocks up to a cutoff. They leave the queues and batches, but a job keeps its sources.
func (t *Tables) Expire(tenant string, cutoff uint64) {
	remove := func(owner string, ids ...string) {
		for _, id := range ids {
			if owner == tenant && createdAt(id) <= cutoff {
				t.gone[id] = true
			}
		}
	}
	for _, job := range t.jobs {
		remove(job.plan.Tenant, job.plan.Sources...)
	}
	for id, row := range t.queues {
		t.reorder(row, func() {
			row.places.rows = slices.DeleteFunc(row.places.rows, func(place compaction.Place) bool {
				remove(id.tenant, place.ID)
				return t.gone[place.ID]
			})
		})
	}
	for level := range t.returned {
		batches := t.returned[level].rows
		t.returned[level].rows = nil
		for _, batch := range batches {
			remove(batch.Tenant, batch.Blocks...)
			t.giveBack(batch)
		}
	}
}

// giveBack stores what is left of a batch.
func (t *Tables) giveBack(batch compaction.Batch) {
	batch.Blocks = slices.DeleteFunc(slices.Clone(batch.Blocks), func(id string) bool { return t.gone[id] })
	if len(batch.Blocks) > 0 {
		t.returned[batch.Level].put(batch)
	}
}

// CutoffsOf implements compaction.View. Replicas keep the cutoffs of segments in memory.
func (t *Tables) CutoffsOf(tenant string) ([]uint64, error) {
	if tenant != "" {
		t.Reads.Seeks++
	}
	return t.cutoffs[tenant], nil
}

// Classes implements compaction.View. The tables have no windows, because their blocks have no time ranges.
func (t *Tables) Classes(string, uint32, []string) (map[string]string, error) { return nil, nil }

// Outdated implements schedule.View. The results of a deleted tenant are not outdated, because Add drops them.
func (t *Tables) Outdated(job string, sources []string, results []*metastorev1.BlockMeta) (bool, error) {
	t.Reads.Seeks += len(sources)
	i := slices.IndexFunc(sources, func(id string) bool { return t.gone[id] })
	return i >= 0 && (len(results) == 0 || createdAt(sources[i]) > t.deleted[t.jobs[job].plan.Tenant]), nil
}

// Tombstoned implements schedule.View.
func (t *Tables) Tombstoned(_ bool, results []*metastorev1.BlockMeta) (bool, error) {
	t.Reads.Seeks += len(results)
	return slices.ContainsFunc(results, func(b *metastorev1.BlockMeta) bool { return t.tombstoned[b.GetId()] }), nil
}
