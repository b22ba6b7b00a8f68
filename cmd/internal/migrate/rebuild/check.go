package rebuild

import (
	"context"
	"errors"
	"iter"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// Catalog is an Index that can also list all its blocks.
type Catalog interface {
	Index
	// Blocks yields every indexed block at least once, in any order. It stops after an error.
	Blocks(ctx context.Context) iter.Seq2[*metastorev1.BlockMeta, error]
}

// Check compares the bucket and the index in both directions, and changes nothing. In addition to the memory that Run needs, it
// keeps the location of every object, about 100 bytes each.
func Check(ctx context.Context, bucket objects.Bucket, index Catalog, options Options) (Counts, error) {
	options.DryRun = true
	r, err := newRun(bucket, index, options)
	if err != nil {
		return Counts{}, err
	}
	r.seen = map[blockobject.Location]bool{}
	if err = r.all(ctx); err == nil {
		err = r.absent(ctx, index)
	}
	return r.counted(), err
}

// absent reports the indexed blocks that have no object.
func (r *run) absent(ctx context.Context, index Catalog) error {
	for block, err := range index.Blocks(ctx) {
		if err != nil {
			return err
		}
		id, err := metastorev1.ParseID(block.Id)
		if err != nil {
			return err
		}
		tenant := blockobject.Tenant(block)
		location := blockobject.Of(tenant, block.Shard, block.CompactionLevel, id)
		if r.seen[location] || id.Timestamp().Before(r.options.Since) || r.options.Tenant != "" && tenant != "" && tenant != r.options.Tenant {
			continue
		}
		r.seen[location] = true // report each block only once
		gone, err := r.gone(ctx, location.Name())
		if err != nil {
			return err
		}
		// Look the block up again, because it may have been compacted and its object deleted since it was listed.
		still, err := r.index.Lookup(ctx, tenant, block.Shard, []string{block.Id})
		if err != nil {
			return err
		}
		if gone && len(still) > 0 {
			r.found(Absent, location.Name(), "")
		}
	}
	return ctx.Err()
}

func (r *run) gone(ctx context.Context, name string) (bool, error) {
	_, err := r.bucket.Attributes(ctx, name)
	switch {
	case errors.Is(err, objects.ErrNotFound), errors.Is(err, objects.ErrName):
		return true, nil
	}
	return false, err
}
