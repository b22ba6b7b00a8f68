package clusterv1

import (
	"encoding/binary"

	"github.com/cespare/xxhash/v2"
)

// A point is a 64-bit position in a hash space, and a span is an interval of points. The hash functions must never change, because all
// data would have to be migrated. H is XXH64 with seed 0.
//
//	TENANT  point = H(tenant), with its low 16 bits replaced by the high 16 bits of H(shard). So each tenant has a span of
//	        65,536 points, and a huge tenant can still be split by shard.
//	STREAM  point = H(shard), where the shard is hashed as a big-endian uint32.

const tenantSpanSize = 1 << 16

// TenantPoint is the position of a tenant's data shard in the TENANT keyspace.
func TenantPoint(tenant string, shard uint32) uint64 {
	lo, _ := TenantSpan(tenant)
	return lo | hashShard(shard)>>48
}

// TenantSpan returns the span [lo, hi) that holds all points of a tenant. A hi of 0 means the end of the space.
func TenantSpan(tenant string) (lo, hi uint64) {
	lo = xxhash.Sum64String(tenant) &^ (tenantSpanSize - 1)
	return lo, lo + tenantSpanSize
}

// TenantStart returns the first point of the tenant's span (see TenantSpan) that contains the given point.
func TenantStart(point uint64) uint64 { return point &^ (tenantSpanSize - 1) }

// StreamPoint is the position of a data shard's segments in the STREAM keyspace.
func StreamPoint(shard uint32) uint64 { return hashShard(shard) }

// BlockPoint returns the keyspace and point of a block. A block without a tenant is a segment and belongs to its stream.
func BlockPoint(tenant string, shard uint32) (Keyspace, uint64) {
	if tenant == "" {
		return Keyspace_KEYSPACE_STREAM, StreamPoint(shard)
	}
	return Keyspace_KEYSPACE_TENANT, TenantPoint(tenant, shard)
}

func hashShard(shard uint32) uint64 {
	var key [4]byte
	binary.BigEndian.PutUint32(key[:], shard)
	return xxhash.Sum64(key[:])
}

// Contains reports whether a point lies in the range.
func (r *Range) Contains(point uint64) bool {
	return spanContains(r.GetLo(), r.GetHi(), point)
}

// Contains reports whether a point lies in the span.
func (r *RangeRef) Contains(point uint64) bool {
	return spanContains(r.GetLo(), r.GetHi(), point)
}

// Covers reports whether the whole span lies in the range.
func (r *Range) Covers(ref *RangeRef) bool {
	return r.GetKeyspace() == ref.GetKeyspace() && r.GetLo() <= ref.GetLo() &&
		lastPoint(ref.GetHi()) <= lastPoint(r.GetHi())
}

// Overlaps reports whether the span and the range share a point.
func (r *Range) Overlaps(ref *RangeRef) bool {
	return r.GetKeyspace() == ref.GetKeyspace() &&
		r.GetLo() <= lastPoint(ref.GetHi()) && ref.GetLo() <= lastPoint(r.GetHi())
}

// Valid reports whether the span has a known keyspace and holds at least one point.
func (r *RangeRef) Valid() bool {
	return r.GetKeyspace().known() && r.GetLo() <= lastPoint(r.GetHi())
}

func (k Keyspace) known() bool {
	return k == Keyspace_KEYSPACE_TENANT || k == Keyspace_KEYSPACE_STREAM
}

func spanContains(lo, hi, point uint64) bool {
	return lo <= point && point <= lastPoint(hi)
}

// lastPoint converts the exclusive end of a span to the last point inside the span. An end of 0 stands for the end of the hash space;
// the subtraction then wraps around to the highest point.
func lastPoint(hi uint64) uint64 { return hi - 1 }
