package statemachine

import (
	"context"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/deletions"
	"github.com/skerrydb/skerry/statemachine/index"
)

// TenantDeletion is a group's record of the deletion of a whole tenant.
type TenantDeletion struct {
	Keyspace clusterv1.Keyspace
	Tenant   string
	// Until is in Unix milliseconds.
	Until uint64
}

// TenantDeletions lists the deletions of whole tenants that the group knows.
func (v View) TenantDeletions() (all []TenantDeletion, err error) {
	for _, keyspace := range deletions.Keyspaces {
		err := deletions.Each(v.tx, keyspace, nil, func(tenant string, row *raftlogv1.Deletion) {
			if row.GetUntil() > 0 {
				all = append(all, TenantDeletion{keyspace, tenant, row.GetUntil()})
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return all, nil
}

// Undeleted describes what a tenant's deletion has yet to remove from the tenant's own ranges.
type Undeleted struct {
	// Known means that the group has recorded the deletion, or a later one.
	Known  bool
	Blocks uint64
	// DataEnd is the latest data time of those blocks, and of the others on their shards, in Unix milliseconds.
	DataEnd int64
}

// Undeleted returns what a deletion would still remove. Like the command, it leaves out the
// shards to which a transfer has applied the deletion, because their old ids belong to later data.
func (v View) Undeleted(ctx context.Context, d TenantDeletion) (left Undeleted, err error) {
	tenant, until := d.Tenant, d.Until
	row, err := deletions.Get(v.tx, d.Keyspace, tenant)
	left.Known = row.GetUntil() >= until
	if err != nil || d.Keyspace != clusterv1.Keyspace_KEYSPACE_TENANT { // Streams hide the data at once.
		return left, err
	}
	old, ends := map[uint32]uint64{}, map[uint32]int64{}
	note := func(shard uint32, created uint64, end int64) {
		ends[shard] = max(ends[shard], end)
		if created <= until {
			old[shard]++
		}
	}
	err = v.Index.EachOwned(clusterv1.Keyspace_KEYSPACE_TENANT, tenant, func(key index.ShardKey, bounds index.Bounds) error {
		if key.Partition*1000 > until {
			ends[key.Shard] = max(ends[key.Shard], bounds.Max)
			return nil
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		return v.Index.EachBlock(key, func(b index.BlockInfo) { note(key.Shard, b.ID.Time(), b.Max) })
	})
	if err != nil {
		return left, err
	}
	lo, hi := clusterv1.TenantSpan(tenant)
	for head, err := range headsWithBlocks(ctx, v.heads, lo, hi) {
		if err == nil && head.Tenant != tenant {
			continue
		}
		if err == nil {
			head, err = head.Whole()
		}
		if err != nil {
			return left, err
		}
		for _, b := range head.Blocks {
			note(head.Shard, b.ID.Time(), b.MaxTime)
		}
	}
	for shard, blocks := range old {
		head, err := v.headOf(tenant, shard)
		if err != nil {
			return left, err
		}
		if head.Mark.DeletedUntil < until {
			left.Blocks += blocks
			left.DataEnd = max(left.DataEnd, ends[shard])
		}
	}
	return left, nil
}
