package sweeper

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/retention"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/kept"
	"github.com/skerrydb/skerry/shardgroup/internal/turns"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
)

// tenantSizes is a leader's count of the tenants that have a size limit. It reads only the partitions that have
// changed since any leader counted them (invariant size-passes-read-only-changes).
type tenantSizes struct {
	applied uint64
	// basis is a checksum of the ranges and the counted tenants. A stored count starts with it.
	basis []byte
	// unkept holds the counts that the group does not store yet, by the start of their partition.
	unkept map[uint64]*nodev1.TenantSizesResponse
	// tenants is nil if everything must be counted.
	tenants map[string]retention.Sizes
	// spent has the growth that each tenant's removals have used up in the window that starts at spentSince.
	spent      map[string]uint64
	spentSince time.Time
}

// count brings the sizes up to date, and returns the number of index shards that it has read.
func (t *tenantSizes) count(ctx context.Context, v statemachine.View, limits retention.Periods) (rows int, err error) {
	limited := slices.DeleteFunc(slices.Sorted(maps.Keys(limits.Bytes)), func(tenant string) bool { return tenant == "" })
	if limits.DefaultBytes > 0 {
		limited = []string{""} // This selects all tenants.
	}
	basis := binary.BigEndian.AppendUint64(nil, kept.Basis(fmt.Sprintf("%q", limited), v.Ranges))
	tenants, changed := t.tenants, v.ChangedAfter(t.applied)
	if tenants == nil || !bytes.Equal(basis, t.basis) {
		tenants = map[string]retention.Sizes{}
		changed = v.Index.PartitionStarts()
		t.basis = basis
		t.unkept = map[uint64]*nodev1.TenantSizesResponse{}
	}
	t.tenants = nil // An error leaves the sizes half counted.
	for _, start := range changed {
		counted, read, err := t.countPartition(ctx, v, start, limited)
		if err != nil {
			return rows, err
		}
		rows += read
		partition := planner.Time(start) * planner.Time(time.Second)
		for _, sizes := range tenants {
			delete(sizes, partition)
		}
		for _, size := range counted.Tenants {
			if tenants[size.Tenant] == nil {
				tenants[size.Tenant] = retention.Sizes{}
			}
			tenants[size.Tenant][partition] = size.ObjectBytes
		}
	}
	maps.DeleteFunc(tenants, func(_ string, sizes retention.Sizes) bool { return len(sizes) == 0 })
	t.tenants = tenants
	t.applied = v.Applied
	return rows, nil
}

// countPartition returns a partition's stored count, or else reads its index shards.
func (t *tenantSizes) countPartition(ctx context.Context, v statemachine.View, start uint64, limited []string,
) (counted *nodev1.TenantSizesResponse, rows int, err error) {
	delete(t.unkept, start)
	counted = &nodev1.TenantSizesResponse{}
	stored, err := v.KeptScan(statemachine.SizeScan(start))
	if err != nil {
		return nil, 0, err
	}
	if encoded, valid := bytes.CutPrefix(stored, t.basis); valid {
		return counted, 0, counted.UnmarshalVT(encoded)
	}
	var size *nodev1.TenantSize
	add := func(shard index.ShardInfo) error {
		rows++
		if shard.Blocks > 0 && shard.Tenant != "" && clusterv1.RefAt(v.Ranges, shard.Tenant, shard.Shard) != nil {
			if size.GetTenant() != shard.Tenant { // The shards are sorted by tenant.
				size = &nodev1.TenantSize{Tenant: shard.Tenant}
				counted.Tenants = append(counted.Tenants, size)
			}
			size.ObjectBytes += shard.ObjectBytes
		}
		return turns.Await(ctx)
	}
	for _, tenant := range limited {
		if err := v.Index.ShardsIn(start, tenant, add); err != nil {
			return nil, rows, err
		}
	}
	if size != nil && len(v.Moves) == 0 {
		t.unkept[start] = counted
	}
	return counted, rows, nil
}

// keep stores the new counts in the group.
func (t *tenantSizes) keep(group kept.Group) error {
	for _, start := range slices.Sorted(maps.Keys(t.unkept)) {
		encoded, err := t.unkept[start].MarshalVT()
		if err != nil {
			return err
		}
		if err := group.Store(statemachine.SizeScan(start), t.applied, slices.Concat(t.basis, encoded)); err != nil {
			return err
		}
		delete(t.unkept, start)
	}
	return nil
}
