package index

import (
	"context"
	"iter"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Blocks runs a whole BlockSearch, with the blocks and transfer numbers that the query's callbacks supply.
func (r Reader) Blocks(ctx context.Context, q Query) (*nodev1.QueryBlocksResponse, error) {
	s, err := r.SearchBlocks(ctx, q)
	for _, b := range s.Waiting() {
		if err == nil && q.Transfer != nil {
			b.Transfer, err = q.Transfer(b.Shard, b.Tenant, b.Id)
		}
	}
	if err == nil {
		err = q.outside(func(e Encoded) error { return s.Add(ctx, e) })
	}
	if err != nil {
		return nil, err
	}
	return s.Response(), nil
}

// LabelSets runs a whole LabelSearch, with the blocks that the query's callbacks supply.
func (r Reader) LabelSets(ctx context.Context, q Query) (*nodev1.QueryLabelsResponse, error) {
	if len(q.Labels) == 0 {
		return &nodev1.QueryLabelsResponse{Cost: &nodev1.QueryCost{}}, nil
	}
	s, err := r.SearchLabels(ctx, q)
	if err == nil {
		err = q.outside(func(e Encoded) error { return s.Add(ctx, e) })
	}
	if err != nil {
		return nil, err
	}
	return s.Response(), nil
}

// Loose gives a query the decoded blocks of one transfer. Query.Outside takes encoded blocks instead, and is faster.
type Loose struct {
	Bounds
	Stream uint32
	Tenant string
	// Transfer is the number of the transfer that holds the blocks.
	Transfer uint64
	// Blocks decodes the blocks. The caller may modify the result.
	Blocks func() ([]*metastorev1.BlockMeta, error)
}

// LooseBlocks iterates over the pending transfers for a query's tenants.
type LooseBlocks = iter.Seq2[Loose, error]

// outside calls the function search for each block that q.Loose and q.Outside supply.
func (q *Query) outside(search func(Encoded) error) error {
	if q.Loose != nil {
		for l, err := range q.Loose {
			if err == nil && l.overlaps(q.Time) {
				err = l.encode(search)
			}
			if err != nil {
				return err
			}
		}
	}
	if q.Outside == nil {
		return nil
	}
	return q.Outside(search)
}

func (l Loose) encode(search func(Encoded) error) error {
	blocks, err := l.Blocks()
	for i := 0; err == nil && i < len(blocks); i++ {
		e := Encoded{Tenant: l.Tenant, Shard: l.Stream, Transfer: l.Transfer}
		e.Block, err = blocks[i].MarshalVT()
		if err == nil {
			err = search(e)
		}
	}
	return err
}
