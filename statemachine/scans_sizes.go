package statemachine

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/cespare/xxhash/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
)

// The search for merges reads every index shard of a partition, so it also counts the tenants' sizes, and keeps them
// as a SizeScan. Size limits and reports of usage read that row instead of the shards.

// CountsAsTenants reports whether an index shard has blocks of a tenant, and the group owns it.
func (v View) CountsAsTenants(shard index.ShardInfo) bool {
	return shard.Blocks > 0 && shard.Tenant != "" && v.ownsTenantPoint(shard.Point)
}

// SizeCount adds up the index shards of one partition, which must come in the order of their tenants.
type SizeCount struct{ tenants []*nodev1.TenantSize }

// Add counts an index shard.
func (c *SizeCount) Add(v View, shard index.ShardInfo) {
	if !v.CountsAsTenants(shard) {
		return
	}
	if n := len(c.tenants); n == 0 || c.tenants[n-1].Tenant != shard.Tenant {
		c.tenants = append(c.tenants, &nodev1.TenantSize{Tenant: shard.Tenant})
	}
	size := c.tenants[len(c.tenants)-1]
	size.Blocks += shard.Blocks
	size.ObjectBytes += shard.ObjectBytes
}

// Encode returns the result of a SizeScan that was made while the group had the given ranges, or nil for an empty count.
func (c *SizeCount) Encode(ranges []*clusterv1.Range) ([]byte, error) {
	if len(c.tenants) == 0 {
		return nil, nil
	}
	encoded, err := (&nodev1.TenantSizesResponse{Tenants: c.tenants}).MarshalVT()
	return append(rangesChecksum(ranges), encoded...), err
}

func rangesChecksum(ranges []*clusterv1.Range) []byte {
	var ids []byte
	for _, r := range ranges {
		ids = binary.AppendUvarint(binary.AppendUvarint(ids, r.GetRangeId()), r.GetEpoch())
	}
	return binary.BigEndian.AppendUint64(nil, xxhash.Sum64(ids))
}

// KeptSizes returns the indexed blocks and bytes of each tenant in a partition, or nil if no current count is stored.
func (v View) KeptSizes(partition uint64) (*nodev1.TenantSizesResponse, error) {
	stored, err := v.KeptScan(SizeScan(partition))
	encoded, current := bytes.CutPrefix(stored, rangesChecksum(v.Ranges))
	if !current || err != nil {
		return nil, err
	}
	sizes := &nodev1.TenantSizesResponse{}
	return sizes, sizes.UnmarshalVT(encoded)
}

var errTooManyShards = errors.New("too many index shards have no kept size")

// eachKeptSize passes the sizes of a span by tenant and partition. It reads the index shards that no kept count covers,
// and fails with errTooManyShards if those are more than the given number, or if the caller is full before the last partition.
func (v View) eachKeptSize(ctx context.Context, span *clusterv1.RangeRef, shards int, count index.ServiceFunc, full func() bool) error {
	read := func(shard index.ShardInfo) error {
		shards--
		if shards < 0 {
			return errTooManyShards
		}
		count(shard.ShardKey, "", shard.Blocks, shard.ObjectBytes)
		return turn.Await(ctx)
	}
	for _, start := range slices.Backward(v.Index.PartitionStarts()) { // The newest have no count, so a failure comes early.
		if full() {
			return errTooManyShards
		}
		kept, err := v.KeptSizes(start)
		if kept == nil && err == nil {
			err = v.Index.ShardsWithin(span, start, "", read)
		}
		for _, size := range kept.GetTenants() {
			lo, hi := clusterv1.TenantSpan(size.Tenant)
			switch {
			case span.Contains(lo) && span.Contains(hi-1):
				count(index.ShardKey{Tenant: size.Tenant, Partition: start}, "", size.Blocks, size.ObjectBytes)
			case err == nil && lo <= span.Hi-1 && span.Lo <= hi-1: // The span has only some of the tenant's shards.
				err = v.Index.ShardsWithin(span, start, size.Tenant, read)
			}
		}
		if err = errors.Join(err, turn.Await(ctx)); err != nil {
			return err
		}
	}
	return nil
}
