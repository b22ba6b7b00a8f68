package mirror

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/proto/blockobject"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/storage/objects"
)

// recordLeftBehind writes the names of the objects that the old metastore did not list into the bucket. That metastore keeps
// no trace of a deletion but its tombstones, which it does not expose. So without the record, a rebuild would take the
// objects of a deleted service for lost blocks. The index must be verified, and no worker may run.
func (m *Mirror) recordLeftBehind(ctx context.Context) error {
	state := m.state.get()
	var names []string
	var newest time.Time
	var at place
	batch := map[string]objects.Entry{} // by id, all of one place
	lookUp := func() error {
		indexed, err := m.target.lookUp(ctx, at, slices.Collect(maps.Keys(batch)))
		for id, entry := range batch {
			if indexed[id] == nil {
				names = append(names, entry.Name)
				newest = slices.MaxFunc([]time.Time{newest, entry.Modified}, time.Time.Compare)
			}
		}
		clear(batch)
		return err
	}
	for _, prefix := range []string{blockobject.BlockPrefix, blockobject.SegmentPrefix} {
		for entry, err := range m.options.Bucket.List(ctx, objects.ListOptions{Prefix: prefix}) {
			location, isBlock := blockobject.Parse(entry.Name)
			// A newer segment may be on its way to Skerry.
			if err == nil && (!isBlock || !location.ID.Timestamp().Before(state.Verified)) {
				continue
			}
			if err == nil && (placeOfObject(location) != at || len(batch) == lookupBlocks) {
				err = lookUp()
			}
			if err != nil {
				return err
			}
			at, batch[location.ID.String()] = placeOfObject(location), entry
		}
	}
	if err := lookUp(); err != nil {
		return err
	}
	for part, some := range slices.Collect(slices.Chunk(names, removed.ObjectsMax)) {
		id := fmt.Sprintf("migration-%s-%d", state.ID, part)
		if err := (removed.Record{Objects: some}).Put(ctx, m.options.Bucket, id, newest); err != nil {
			return fmt.Errorf("record the objects that the old metastore has left behind: %w", err)
		}
	}
	return nil
}
