package statemachine

import (
	"context"
	"fmt"
	"iter"
	"slices"

	"github.com/oklog/ulid/v2"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/points"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
	"github.com/skerrydb/skerry/statemachine/outbox"
)

// packed lists the waiting transfers that hold their blocks themselves ("packed" transfers). It covers each stream and tenant that
// the given watermarks name, and stops when the context ends.
func (v *view) packed(ctx context.Context, marks *nodev1.Watermarks) iter.Seq2[outbox.Entry, error] {
	return func(yield func(outbox.Entry, error) bool) {
		table, looked := v.outbox, 0
		for _, mark := range marks.GetIssued() {
			if mark.GetIssued() == mark.GetFinished() {
				continue
			}
			for entry, err := range table.Packed(mark.GetStream(), mark.GetTenant()) {
				looked++
				if err == nil && looked%transfersPerCheck == 0 {
					err = turn.Await(ctx)
				}
				if !yield(entry, err) || err != nil {
					return
				}
			}
		}
	}
}

// searchTransfers calls search for each block of the packed transfers that overlap the time range.
func (v *view) searchTransfers(ctx context.Context, marks *nodev1.Watermarks, time index.Bounds, search func(index.Encoded) error) error {
	for entry, err := range v.packed(ctx, marks) {
		if err != nil {
			return err
		}
		if entry.GetMinTime() > time.Max || entry.GetMaxTime() < time.Min {
			continue
		}
		for _, block := range entry.GetPacked() {
			err := search(index.Encoded{Tenant: entry.Tenant, Shard: entry.Stream, Transfer: entry.Number, Block: block})
			if err != nil {
				return fmt.Errorf("transfer %d of stream %d to tenant %q: %w", entry.Number, entry.Stream, entry.Tenant, err)
			}
		}
	}
	return nil
}

func boundsOf(entry outbox.Entry) index.Bounds {
	return index.Bounds{Min: entry.GetMinTime(), Max: entry.GetMaxTime()}
}

// waitingEntries is index.Entries for a tenant's blocks in the outbox of a stream.
func (v *view) waitingEntries(q GetBlocks, take func([]byte) error) error {
	packed, looked := map[string][]byte{}, 0
	for entry, err := range v.outbox.Packed(q.Shard, q.Tenant) {
		looked++
		if err == nil && looked%transfersPerCheck == 0 {
			err = turn.Await(q.Context)
		}
		if err != nil {
			return err
		}
		for i, id := range entry.GetBlocks() {
			packed[id] = entry.GetPacked()[i]
		}
	}
	if len(packed) == 0 {
		return v.index.OutboxEntries(q.Context, q.Tenant, q.Shard, q.IDs, take)
	}
	for i, id := range q.IDs {
		var err error
		if encoded, found := packed[id.String()]; found {
			err = take(encoded)
		} else {
			err = v.index.OutboxEntries(q.Context, q.Tenant, q.Shard, []ulid.ULID{q.IDs[i]}, take)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// withWaiting adds the tenants that have packed transfers in an outbox. It sorts the list and removes duplicates.
func (v *view) withWaiting(ctx context.Context, tenants []string, in points.Set) ([]string, error) {
	looked := 0
	for tenant, err := range v.outbox.Tenants(in) {
		looked++
		if err == nil && looked%transfersPerCheck == 0 {
			err = turn.Await(ctx)
		}
		if err != nil {
			return nil, err
		}
		tenants = append(tenants, tenant)
	}
	slices.Sort(tenants)
	return slices.Compact(tenants), nil
}

// waitingBounds maps a tenant to the time range of its blocks outside the index: in packed transfers, or unindexed.
type waitingBounds map[string]index.Bounds

func (v *view) waitingBounds(ctx context.Context, marks *nodev1.Watermarks, unindexed []*heads.Head) (waitingBounds, error) {
	w := waitingBounds{}
	for _, head := range unindexed {
		bounds := index.Bounds{Min: head.Blocks[0].MinTime, Max: head.Blocks[0].MaxTime}
		for _, block := range head.Blocks {
			bounds = index.Bounds{Min: min(bounds.Min, block.MinTime), Max: max(bounds.Max, block.MaxTime)}
		}
		w[head.Tenant], _ = w.join(head.Tenant, bounds, true)
	}
	for entry, err := range v.packed(ctx, marks) {
		if err != nil {
			return nil, err
		}
		bounds, _ := w.join(entry.Tenant, boundsOf(entry), true)
		w[entry.Tenant] = bounds
	}
	return w, nil
}

// join merges a tenant's time range in w with the given time range from the index. The boolean argument is false if the index has
// no time range for the tenant.
func (w waitingBounds) join(tenant string, bounds index.Bounds, found bool) (index.Bounds, bool) {
	waiting, waits := w[tenant]
	switch {
	case !waits:
		return bounds, found
	case !found:
		return waiting, true
	}
	return index.Bounds{Min: min(bounds.Min, waiting.Min), Max: max(bounds.Max, waiting.Max)}, true
}
