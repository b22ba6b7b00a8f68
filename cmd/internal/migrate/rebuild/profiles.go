package rebuild

import (
	"context"
	"errors"
	"fmt"

	"github.com/skerrydb/skerry/cmd/internal/migrate/copies"
	"github.com/skerrydb/skerry/internal/profileids"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// profiles reads the profiles of a dataset. If the store does not return the object, it notes the reason.
func (r *run) profiles(ctx context.Context, o *object, dataset *metastorev1.Dataset) (copies.Profiles, error) {
	if err := r.pace.wait(ctx); err != nil {
		return nil, err
	}
	all, err := copies.Read(ctx, r.bucket, o.entry.Name, dataset)
	r.update(func(counts *Counts) {
		counts.Compared++
		if errors.Is(err, objects.ErrUnreadable) {
			o.withheld = err
		}
	})
	if errors.Is(err, objects.ErrUnreadable) {
		return nil, fmt.Errorf("%w: %w", profileids.ErrUnreadable, err)
	}
	return all, err
}

// intact reports whether an object has the size that its metadata records. Only an intact copy justifies deleting another copy.
func (o *object) intact() bool { return o.block.Size == 0 || o.block.Size == uint64(o.entry.Size) }
