package index

import (
	"bytes"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// This file has what package outline needs in order to summarize a tenant's index shards.

// Compare orders shards as Query.Shards lists them.
func (k ShardKey) Compare(other ShardKey) int { return compareShardKeys(k, other) }

// Share describes a tenant's data in one index shard.
type Share struct {
	// Found is false if queries of the tenant do not visit the shard.
	Found bool
	Bounds
	// Two shares of a shard with equal Born and Series have the same label values, unless the later one has Unlisted.
	Born   uint64
	Series uint32
	// Unlisted is true if the writer has just added a segment with an unlisted tenant; see hint.go.
	Unlisted bool
}

// EachOwned calls fn for each index shard that has data of a tenant, with bounds that include that data.
func (r Reader) EachOwned(keyspace clusterv1.Keyspace, tenant string, fn func(ShardKey, Bounds) error) error {
	return allOwned(r.tx, keyspace, tenant, func(row timelineRow) error {
		if row.level == dormant {
			return nil
		}
		return fn(row.shard, Bounds{row.start, row.end()})
	})
}

// ShareOf reads a tenant's share of an index shard.
func (r Reader) ShareOf(key ShardKey, tenant string) (Share, error) {
	shard, err := r.open(key)
	if shard == nil || err != nil || shard.record.Blocks == 0 {
		return Share{}, err
	}
	share := Share{Found: true, Bounds: shard.record.Bounds, Born: shard.record.Born, Series: shard.record.Series}
	if !key.Segments() {
		return share, nil
	}
	segments, err := (&boundsReader{Reader: r}).segments(shard)
	if err != nil {
		return Share{}, shard.wrap(err)
	}
	if _, pending := segments.pending[tenant]; !pending && shard.bucket.Get(tenantKey(tenant)) == nil {
		return Share{}, nil
	}
	share.Bounds, err = segments.of(tenant)
	return share, shard.wrap(err)
}

// ShareOf is like Reader.ShareOf for a shard of segments, but reads nothing. It finds only what the writer has in memory.
func (w *Writer) ShareOf(key ShardKey, tenant string) Share {
	shard := w.shards[key]
	if shard == nil || shard.record.Blocks == 0 || shard.writing.tenants[tenant] == nil {
		return Share{}
	}
	return Share{true, shard.writing.tenants[tenant].Bounds, shard.record.Born, shard.record.Series, shard.unlisted}
}

// EachValue calls fn for each label value of a tenant's series in an index shard.
func (r Reader) EachValue(key ShardKey, tenant string, fn func(value string)) error {
	shard, err := r.open(key)
	if shard == nil || err != nil {
		return err
	}
	if _, err := r.loadTerms(shard); err != nil {
		return err
	}
	listed, err := shard.allListed(&nodev1.QueryCost{})
	if err != nil {
		return err
	}
	if !listed {
		fn(AnyService)
	}
	t := shard.terms
	seen := make([]bool, len(t.strings))
	t.of(t.numbers(newAskedTenants([]string{tenant})), func(series int32) {
		for i, ref := range t.series.set(series) {
			if i%2 == 1 && !seen[ref] {
				seen[ref] = true
				fn(t.strings[ref])
			}
		}
	})
	return nil
}

// EachString calls fn for each string of an encoded metastore.v1.BlockMeta.
func EachString(block []byte, fn func(string)) error {
	var b encodedBlock
	if err := b.parse(block); err != nil {
		return err
	}
	for _, text := range b.strings {
		fn(text)
	}
	if b.mayHold(AnyService, nil) {
		fn(AnyService)
	}
	return nil
}

// Changed returns the index shard that a write changes, if any. If the write is to a tenant's row of the timeline, so that
// the shard may be new to that tenant, it also returns the tenant.
func Changed(change kv.Change) (key ShardKey, owner string, found bool) {
	if len(change.Path) < 2 {
		return key, "", false
	}
	for _, keyspace := range []clusterv1.Keyspace{clusterv1.Keyspace_KEYSPACE_TENANT, clusterv1.Keyspace_KEYSPACE_STREAM} {
		switch {
		case !bytes.HasPrefix(change.Path[0], rootName(keyspace)):
		case bytes.Equal(change.Path[0], rootName(keyspace)):
			key, err := decodeShardKey(keyspace, change.Path[1])
			return key, "", err == nil
		case bytes.Equal(change.Path[0], timelineName(keyspace)):
			row, err := decodeTimelineKey(keyspace, change.Path[1])
			return row.shard, row.owner, err == nil
		}
	}
	return key, "", false
}

// Reserve takes memory from the cache for outlines, or gives it back if bytes is negative. It refuses to let them have
// more than a quarter of the cache.
func (g *GroupCache) Reserve(bytes int) bool {
	c := g.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reserved+bytes > c.limit/4 {
		return false
	}
	c.reserved += bytes
	c.bytes += bytes
	c.shrink()
	return true
}
