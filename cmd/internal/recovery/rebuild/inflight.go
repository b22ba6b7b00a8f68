package rebuild

import (
	"context"
	"errors"
	"time"

	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/storage/objects"
)

// CleanupTime bounds how long a worker may still delete objects after the cluster has forgotten their tombstone. Workers
// report a job without waiting for its deletions, which Pyroscope limits to 15 seconds by default.
const CleanupTime = 20 * time.Second

// outlastDeletions waits for the deletions that may be in flight, and rejects those of the given blocks that have lost
// their objects or have expired meanwhile. It returns the others. It does nothing if the shard was listed after such deletions had ended.
func (r *run) outlastDeletions(ctx context.Context, blocks []*candidate) ([]*candidate, error) {
	if len(blocks) == 0 || !r.listedAt.Before(r.options.DeletionsEnd) {
		return blocks, nil
	}
	if !retry.Pause(ctx, time.Until(r.options.DeletionsEnd)) {
		return nil, ctx.Err()
	}
	if err := r.readRemoved(ctx); err != nil {
		return nil, err
	}
	err := each(ctx, r.options.Concurrency, blocks, func(ctx context.Context, o *candidate) error {
		r.applyRule(o.object)
		if err := r.pace(ctx); err != nil {
			return err
		}
		_, err := r.bucket.Attributes(ctx, o.entry.Name)
		switch {
		case errors.Is(err, objects.ErrNotFound):
			o.reject(Gone, err.Error())
		case !errors.Is(err, objects.ErrUnreadable):
			return err
		}
		return nil
	})
	return filter(blocks, func(o *candidate) bool { return o.state == unindexed && !o.rejected() }), err
}
