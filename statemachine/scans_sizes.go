package statemachine

import (
	"bytes"
	"slices"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine/index"
)

// A leader's scanner reads every index shard of a changed partition. It counts the tenants' sizes, and keeps them
// as a SizeScan. Size limits and reports of usage read that row instead of the shards.

// CountsAsTenants reports whether an index shard has blocks of a tenant, and the group owns it.
func (v View) CountsAsTenants(shard index.ShardInfo) bool {
	return shard.Blocks > 0 && shard.Tenant != "" && v.ownsTenantPoint(shard.Point)
}

// SizeCount adds up the index shards of one partition, which must come tenant by tenant.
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

// Drop removes the tenants that a function selects, so that they can be counted again.
func (c *SizeCount) Drop(selects func(tenant string) bool) {
	c.tenants = slices.DeleteFunc(c.tenants, func(size *nodev1.TenantSize) bool { return selects(size.Tenant) })
}

// sizesPrefix starts the result of a SizeScan. Earlier releases put a checksum of the ranges there, and ignore other results.
var sizesPrefix = []byte("sizes-v2")

// Encode returns the result of a SizeScan, or nil for an empty count.
func (c *SizeCount) Encode() ([]byte, error) {
	if len(c.tenants) == 0 {
		return nil, nil
	}
	encoded, err := (&nodev1.TenantSizesResponse{Tenants: c.tenants}).MarshalVT()
	return slices.Concat(sizesPrefix, encoded), err
}

// DecodeSizes is the inverse of SizeCount.Encode.
func DecodeSizes(encoded []byte) (SizeCount, error) {
	sizes := &nodev1.TenantSizesResponse{}
	err := sizes.UnmarshalVT(bytes.TrimPrefix(encoded, sizesPrefix))
	return SizeCount{sizes.Tenants}, err
}

// Tenants returns the indexed blocks and bytes of each tenant.
func (c *SizeCount) Tenants() []*nodev1.TenantSize { return c.tenants }

// KeptSizes returns the encoded SizeCount of a partition, or nil if no current one is stored.
func (v View) KeptSizes(partition uint64) ([]byte, error) {
	stored, err := v.KeptScan(SizeScan(partition))
	if !bytes.HasPrefix(stored, sizesPrefix) {
		return nil, err
	}
	return stored, err
}
