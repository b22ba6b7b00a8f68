package statemachine

import (
	"context"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine/index"
)

// recentPartitions is the maximum age of a partition that counts as recent, measured from its start.
const recentPartitions = 24 * time.Hour

// TenantSizes returns the number and size of each tenant's blocks, for the points in [lo, hi). If hi is 0, it means the end of the
// keyspace. After the given number of index shards, it reads only the remaining shards at the current point. It then returns the
// point at which the caller can continue, or 0 if nothing is left.
func (v View) TenantSizes(ctx context.Context, lo, hi uint64, shards int, now time.Time) (sizes []*nodev1.TenantSize, next uint64, err error) {
	byName := map[string]*nodev1.TenantSize{}
	count := func(point uint64, tenant string, partition, blocks, bytes uint64) {
		if blocks == 0 || !v.ownsTenantPoint(point) {
			return
		}
		size := byName[tenant]
		if size == nil {
			size = &nodev1.TenantSize{Tenant: tenant}
			byName[tenant], sizes = size, append(sizes, size)
		}
		size.Blocks += blocks
		size.ObjectBytes += bytes
		if now.Sub(time.Unix(int64(partition), 0)) < recentPartitions {
			size.RecentBytes += bytes
		}
	}
	next, err = v.Index.TenantRecords(ctx, lo, hi, shards, func(key index.ShardKey, record index.Record) {
		count(key.Point, key.Tenant, key.Partition, record.Blocks, record.ObjectBytes)
	})
	if err != nil {
		return nil, 0, err
	}
	if next != 0 {
		hi = next
	}
	for head, err := range headsWithBlocks(ctx, v.heads, lo) {
		if err != nil {
			return nil, 0, err
		}
		if hi != 0 && head.Point() >= hi {
			break
		}
		for _, block := range head.Blocks {
			count(head.Point(), head.Tenant, index.PartitionOf(block.ID), 1, block.ObjectBytes)
		}
	}
	return sizes, next, nil
}

// ownsTenantPoint reports whether the group owns a point of the tenant keyspace. The group can also have rows at other points,
// while a range is being copied in or is being removed after a move.
func (v View) ownsTenantPoint(point uint64) bool {
	for _, r := range v.Ranges {
		if r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT && r.Contains(point) {
			return true
		}
	}
	return false
}
