package rebuild

import (
	"context"
	"iter"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// Catalog is an Index that can also list all its blocks.
type Catalog interface {
	Index
	// Blocks yields every indexed block at least once, in any order. It stops after an error.
	Blocks(ctx context.Context) iter.Seq2[*metastorev1.BlockMeta, error]
}

// Check compares the bucket and the index in both directions, and changes nothing.
func Check(ctx context.Context, bucket objects.Bucket, index Catalog, options Options) (Counts, error) {
	options.DryRun = true
	r, err := newRun(bucket, index, options)
	if err != nil {
		return Counts{}, err
	}
	r.checks = true
	err = r.all(ctx)
	return r.counted(), err
}
