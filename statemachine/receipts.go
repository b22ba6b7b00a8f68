package statemachine

import (
	"math"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/points"
)

// This file finds what is left of a deleted tenant (invariant done-means-gone).

// ofTenant describes the deletion of the whole tenant, or in a preview all that a deletion would remove now.
func (q ServiceDeletions) ofTenant(v *view, record *raftlogv1.Deletion) (*nodev1.ServiceDeletion, error) {
	d, until := &nodev1.ServiceDeletion{Until: record.GetUntil(), Paused: v.header.paused}, record.GetUntil()
	var err error
	if q.PreviewTenant {
		until = math.MaxUint64
	}
	switch {
	case until == 0:
		return d, nil
	case q.Ranges[0].GetKeyspace() == ofStreams:
		err = q.countInStreams(v, until, d)
	default:
		_, err = Inspect{Fn: func(v View) error { return q.countOwnBlocks(v, d) }}.read(v)
	}
	if err == nil && q.PreviewTenant && q.Ranges[0].GetKeyspace() == ofTenants {
		// A tenant that has left may have only expired objects, which an undo could bring back.
		held := &nodev1.ServiceDeletion{Until: math.MaxUint64}
		err = q.countObjects(v, v.header.logTime, []*nodev1.ServiceDeletion{held})
		d.Expired = held.Expired
	}
	if err != nil || q.PreviewTenant {
		return d, err
	}
	err = q.countObjects(v, record.GetAt(), []*nodev1.ServiceDeletion{d})
	d.Remaining = 0 // The rate of rewrites says nothing about segments.
	return d, err
}

// countOwnBlocks counts the blocks in the tenant's ranges. A preview reads only the totals of index shards, because it
// precedes every deletion, also that of millions of blocks.
func (q ServiceDeletions) countOwnBlocks(v View, d *nodev1.ServiceDeletion) error {
	if !q.PreviewTenant {
		left, err := v.Undeleted(q.Context, TenantDeletion{Keyspace: ofTenants, Tenant: q.Tenant, Until: d.Until})
		d.Blocks = left.Blocks
		return err
	}
	lo, hi := clusterv1.TenantSpan(q.Tenant)
	sizes, err := v.Usage(q.Context, &nodev1.TenantSizesRequest{Lo: lo, Hi: hi}, math.MaxInt32, time.Time{})
	for _, size := range sizes.GetTenants() {
		if size.GetTenant() == q.Tenant {
			d.Blocks, d.ObjectBytes, d.ServiceBytes = size.GetBlocks(), size.GetObjectBytes(), size.GetObjectBytes()
		}
	}
	return err
}

// countInStreams counts the segments and the blocks in transfers that hold the tenant's data, hidden or not.
func (q ServiceDeletions) countInStreams(v *view, until uint64, d *nodev1.ServiceDeletion) error {
	// After a deletion the shards of segments no longer list the tenant, so all of them are searched.
	shards, asked := []index.ShardKey{}, points.Of(q.Ranges)
	for _, owner := range []string{"", q.Tenant} {
		err := v.index.EachOwned(ofStreams, owner, func(key index.ShardKey, _ index.Bounds) error {
			if key.Tenant == owner && key.Partition*1000 <= until && asked.Has(ofStreams, key.Point) {
				shards = append(shards, key)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return q.eachBlock(v, until, &shards, nil, func(block *metastorev1.BlockMeta) {
		countBlock(d, block)
		for _, dataset := range block.GetDatasets() {
			d.ServiceBytes += dataset.GetSize()
		}
	})
}
