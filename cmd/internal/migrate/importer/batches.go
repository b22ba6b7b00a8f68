package importer

import (
	"context"
	"fmt"
	"sync"

	"github.com/cespare/xxhash/v2"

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
	// The field blocks holds the encoded metadata of each block, and the field sums holds each block's checksum.
	blocks [][]byte
	sums   []uint64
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
	last.sums = append(last.sums, xxhash.Sum64(encoded))
	b.blocks++
	b.bytes += len(encoded)
}

// each reads the source's blocks in batches, and calls the work function for each batch, with the given concurrency. It stops at
// the first error.
func (i *Import) each(ctx context.Context, concurrency int, work func(context.Context, *batch) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	batches := make(chan *batch)
	var workers sync.WaitGroup
	for range concurrency {
		workers.Go(func() {
			for b := range batches {
				if err := work(ctx, b); err != nil {
					cancel(err)
				}
			}
		})
	}
	err := i.read(ctx, batches)
	close(batches)
	workers.Wait()
	if cause := context.Cause(ctx); cause != nil {
		return cause
	}
	return err
}

// read splits the source into batches. It skips damaged rows, which the survey has already reported.
func (i *Import) read(ctx context.Context, batches chan<- *batch) error {
	next := &batch{}
	send := func() bool {
		select {
		case batches <- next:
			next = &batch{}
			return true
		case <-ctx.Done():
			return false
		}
	}
	for shard, err := range i.db.Shards() {
		if err != nil {
			if err := ignoreDamage(err); err != nil {
				return err
			}
			continue
		}
		for block, err := range shard.Blocks() {
			if err != nil {
				if err := ignoreDamage(err); err != nil {
					return err
				}
				continue
			}
			if i.hasTombstone(shard.Place, block.GetId()) {
				continue
			}
			encoded, err := block.MarshalVT()
			if err != nil {
				return fmt.Errorf("encode block %s: %w", block.GetId(), err)
			}
			if next.blocks > 0 && (next.blocks == i.options.BatchBlocks || next.bytes+len(encoded) > batchBytes) && !send() {
				return ctx.Err()
			}
			next.add(shard.Place, block, encoded)
		}
	}
	if next.blocks > 0 && !send() {
		return ctx.Err()
	}
	return ctx.Err()
}
