package index

import (
	"cmp"
	"context"
	"math"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine/internal/points"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
)

// TenantBounds returns the time range of a tenant's data in the spans, and false if the tenant has no data. It covers the
// tenant's own blocks and its datasets in segments. The empty tenant selects the segments as a whole. Index shards with no
// blocks left are ignored, because their data was compacted elsewhere or deleted.
func (r Reader) TenantBounds(ctx context.Context, spans []*clusterv1.RangeRef, tenant string) (Bounds, bool, error) {
	return (&boundsReader{Reader: r, in: points.Of(spans)}).of(ctx, tenant)
}

// EachTenantBounds calls fn with the result of TenantBounds for each tenant, in order. Segments that several tenants share are
// read only once.
func (r Reader) EachTenantBounds(ctx context.Context, spans []*clusterv1.RangeRef, tenants []string, fn func(Bounds, bool)) error {
	b := &boundsReader{Reader: r, in: points.Of(spans), shared: map[ShardKey]*segmentBounds{}}
	for _, tenant := range tenants {
		bounds, found, err := b.of(ctx, tenant)
		if err != nil {
			return err
		}
		fn(bounds, found)
	}
	return nil
}

// boundsReader finds the time ranges of tenants' data.
type boundsReader struct {
	Reader
	in points.Set
	// shared caches the segment shards that were read. Only EachTenantBounds sets it.
	shared map[ShardKey]*segmentBounds
}

// segmentBounds is a segment shard, plus each tenant's time bounds in the shard's newest ("unsettled") blocks. The stored
// per-tenant rows do not cover these blocks yet.
type segmentBounds struct {
	*shardView
	pending map[string]Bounds
}

// of returns the exact time bounds of a tenant's data. The timeline (see timeline.go) gives only approximate bounds, so the method reads those
// shards at both ends of each timeline level that could hold the minimum or the maximum. Its cost does not grow with the retention period.
func (r *boundsReader) of(ctx context.Context, tenant string) (bounds Bounds, found bool, err error) {
	bounds = emptyBounds
	for _, keyspace := range []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM} {
		if err := turn.Await(ctx); err != nil {
			return Bounds{}, false, err
		}
		if !r.in.MayHold(keyspace, tenant) {
			continue
		}
		var looked turn.Counter
		err := fromBothEnds(r.tx, keyspace, tenant, func(row timelineRow, ascending bool) (bool, error) {
			if ascending && row.start > bounds.Min || !ascending && row.end() < bounds.Max {
				return false, nil
			}
			if err := looked.Step(ctx, contextInterval, nil); err != nil || !r.in.Has(keyspace, row.shard.Point) {
				return true, err
			}
			exact, err := r.exact(row, tenant)
			bounds.widen(exact)
			found = true
			return true, err
		})
		if err != nil {
			return Bounds{}, false, err
		}
	}
	if !found {
		return Bounds{}, false, nil
	}
	return bounds, true, nil
}

// end returns an upper bound on the data time of the row's shard.
func (row timelineRow) end() int64 {
	length := window(int(row.level))
	if uint64(math.MaxInt64)-uint64(row.start) < length {
		return math.MaxInt64
	}
	return int64(uint64(row.start) + length)
}

// exact reads the exact time bounds of one tenant's data in the shard that a timeline row refers to. If the tenant name is
// empty, it returns the bounds of the whole segment shard.
func (r *boundsReader) exact(row timelineRow, owner string) (Bounds, error) {
	if known := r.shared[row.shard]; known != nil {
		bounds, err := known.of(owner)
		return bounds, known.wrap(err)
	}
	shard := &shardView{}
	defer shard.release()
	if found, err := r.openCached(row.shard, shard); !found {
		return Bounds{}, cmp.Or(err, wrap(row.shard, errRecord))
	}
	if owner == row.shard.Tenant {
		return shard.record.Bounds, nil
	}
	segments, err := r.segments(shard)
	if err != nil {
		return Bounds{}, shard.wrap(err)
	}
	if r.shared != nil {
		r.shared[row.shard] = segments
	}
	bounds, err := segments.of(owner)
	return bounds, shard.wrap(err)
}

// unsettledBounds holds each tenant's time bounds in the unsettled blocks of a segment shard that has the given record. It is immutable.
type unsettledBounds struct {
	record   Record
	ofTenant map[string]Bounds
}

// segments collects the tenants' time bounds in a segment shard's newest ("unsettled") blocks. All tenants of a stream ask for
// them, so they are cached until the shard changes.
func (r *boundsReader) segments(s *shardView) (*segmentBounds, error) {
	if s.record.Settled == s.record.Next {
		return &segmentBounds{s, nil}, nil
	}
	if _, err := r.loadTerms(s); err != nil {
		return nil, err
	}
	if known := s.dictionary.unsettled.Load(); known != nil && known.record == s.record {
		return &segmentBounds{s, known.ofTenant}, nil
	}
	pending, err := unsettled(s.rows(), s.terms, s.record)
	if err != nil {
		return nil, err
	}
	ofTenant := make(map[string]Bounds, len(pending))
	for _, p := range pending {
		ofTenant[p.tenant] = p.Bounds
	}
	s.dictionary.unsettled.Store(&unsettledBounds{s.record, ofTenant})
	r.cache.grown(shardName(s.key), s.dictionary)
	return &segmentBounds{s, ofTenant}, nil
}

// of returns the bounds of a tenant's datasets. For the empty tenant, it returns the bounds of the whole shard.
func (s *segmentBounds) of(tenant string) (Bounds, error) {
	if tenant == "" {
		return s.record.Bounds, nil
	}
	bounds, known := s.pending[tenant]
	if stored := s.rows().Get(tenantKey(tenant)); stored != nil {
		settled, err := decodeBounds(stored)
		if err != nil {
			return Bounds{}, err
		}
		if known {
			settled.widen(bounds)
		}
		return settled, nil
	}
	if !known {
		return Bounds{}, errRecord // the timeline lists a tenant that the shard does not have
	}
	return bounds, nil
}
