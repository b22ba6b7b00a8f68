package backup

import (
	"cmp"
	"context"
	"slices"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// OldestWaiting returns the oldest block of each compaction queue, highest levels first. The caller can look for these blocks in a
// bucket, to check that it is the bucket of the backed-up cluster. That works even if the blocks have been compacted since, because
// the id of a compacted block has the same timestamp as the id of its oldest source.
func (b Backup) OldestWaiting(ctx context.Context) ([]blockobject.Location, error) {
	type sample struct {
		level    uint32
		location blockobject.Location
	}
	var samples []sample
	queues := slices.DeleteFunc(b.Tables(), func(t *nodev1.Table) bool { return t.GetOldestWaiting() == 0 })
	err := b.each(ctx, queues, func(_ *nodev1.Table, items []*raftlogv1.Saved) error {
		for _, item := range items {
			queue := item.GetQueue()
			if len(queue.GetBlocks()) == 0 {
				continue
			}
			id, err := metastorev1.ParseID(slices.Min(queue.GetBlocks()))
			if err != nil {
				return err
			}
			samples = append(samples, sample{queue.GetLevel(), blockobject.Of(string(item.GetTenant()), item.GetShard(), queue.GetLevel(), id)})
		}
		return nil
	})
	slices.SortStableFunc(samples, func(a, b sample) int { return cmp.Compare(b.level, a.level) })
	locations := make([]blockobject.Location, len(samples))
	for i, s := range samples {
		locations[i] = s.location
	}
	return locations, err
}
