package index

import (
	"context"
	"iter"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
)

// Loose is blocks of a tenant that wait with a stream, outside of the index. They are few
// and soon gone: a query translates them as if they were filed, in memory, and searches them
// like any index shard.
type Loose struct {
	Bounds
	Stream uint32
	Tenant string
	// The transfer that they wait in.
	Transfer uint64
	// Decodes them, for the caller to use up.
	Blocks func() ([]*metastorev1.BlockMeta, error)
}

// LooseBlocks lists what waits for the tenants of a query.
type LooseBlocks = iter.Seq2[Loose, error]

// loose calls fn with what overlaps the query's time, as scan does for index shards.
func (q *Query) loose(ctx context.Context, asked *askedTenants, cost *nodev1.QueryCost, fn func(*shardView, *tenantNumbers, *seriesSet) error) error {
	if q.Loose == nil {
		return nil
	}
	for l, err := range q.Loose {
		if err == nil {
			err = turn.Await(ctx)
		}
		if err != nil {
			return err
		}
		if !l.overlaps(q.Time) {
			continue
		}
		shard, err := l.view()
		if err != nil {
			return shard.wrap(err)
		}
		tenants := shard.terms.numbers(asked)
		selected := selectSeries(shard.terms, tenants, q.Matchers)
		if selected == nil {
			continue
		}
		if err := fn(shard, tenants, selected); err != nil {
			return shard.wrap(err)
		}
	}
	return nil
}

// view files the blocks in memory.
func (l *Loose) view() (*shardView, error) {
	shard := &shardView{key: ShardKey{Keyspace: clusterv1.Keyspace_KEYSPACE_STREAM, Shard: l.Stream, Tenant: l.Tenant}, transfer: l.Transfer}
	blocks, err := l.Blocks()
	if err != nil {
		return shard, err
	}
	d := newDictionary(0)
	d.indexStrings()
	d.indexSeries()
	for _, block := range blocks {
		id, err := metastorev1.ParseID(block.GetId())
		if err != nil {
			return shard, err
		}
		entry, _, err := newEntry(id, block, d.translate(block))
		if err != nil {
			return shard, err
		}
		shard.loose = append(shard.loose, entry)
	}
	shard.terms = d.terms(Record{Strings: uint32(len(d.strings) - 1), Series: uint32(d.series.len())})
	return shard, nil
}
