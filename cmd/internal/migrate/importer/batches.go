package importer

import (
	"cmp"
	"context"
	"fmt"

	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/cmd/internal/migrate/pyroscopedb"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// batchBytes limits the metadata in one batch. A single larger block gets a batch of its own.
const batchBytes = 4 << 20

// list holds blocks of one tenant, shard and partition.
type list struct {
	place  pyroscopedb.Place
	tenant string
	ids    []string
	// blocks holds the encoded metadata of each block.
	blocks [][]byte
}

// batch is the set of blocks that one worker sends or looks up in one step.
type batch struct {
	lists         []*list
	blocks, bytes int
}

// add appends a block. It starts a new list when the tenant, shard or partition changes.
func (b *batch) add(place pyroscopedb.Place, block *metastorev1.BlockMeta, encoded []byte) {
	var last *list
	if n := len(b.lists); n > 0 {
		last = b.lists[n-1]
	}
	if tenant := block.TenantName(); last == nil || last.place != place || last.tenant != tenant {
		last = &list{place: place, tenant: tenant}
		b.lists = append(b.lists, last)
	}
	last.ids = append(last.ids, block.GetId())
	last.blocks = append(last.blocks, encoded)
	b.blocks++
	b.bytes += len(encoded)
}

// each reads the source's blocks in batches, and calls the work function for each batch, with the given concurrency. It stops at
// the first error.
func (i *Import) each(ctx context.Context, concurrency int, work func(context.Context, *batch) error) error {
	workers, working := errgroup.WithContext(ctx)
	workers.SetLimit(concurrency)
	err := i.read(working, func(b *batch) {
		workers.Go(func() error { return work(working, b) })
	})
	failure := workers.Wait()
	return cmp.Or(context.Cause(ctx), failure, err)
}

// read splits the source into batches. It stops when the context ends.
func (i *Import) read(ctx context.Context, send func(*batch)) error {
	next := &batch{}
	for shard, err := range undamaged(i.db.Shards()) {
		if err != nil {
			return err
		}
		for block, err := range undamaged(shard.Blocks()) {
			if err != nil {
				return err
			}
			if i.hasTombstone(shard.Place, block.GetId()) {
				continue
			}
			encoded, err := block.MarshalVT()
			if err != nil {
				return fmt.Errorf("encode block %s: %w", block.GetId(), err)
			}
			if next.blocks > 0 && (next.blocks == i.options.BatchBlocks || next.bytes+len(encoded) > batchBytes) {
				if err := ctx.Err(); err != nil {
					return err
				}
				send(next)
				next = &batch{}
			}
			next.add(shard.Place, block, encoded)
		}
	}
	if next.blocks > 0 && ctx.Err() == nil {
		send(next)
	}
	return ctx.Err()
}
