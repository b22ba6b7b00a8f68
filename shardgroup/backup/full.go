package backup

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// ErrFull is wrapped by errors that mean that the backup destination is out of space or quota. `skerry doctor` looks for this text at
// the start of a recorded error.
var ErrFull = errors.New(nodev1.PlaceFullText)

// markFull wraps err in ErrFull if err means that the destination is out of space. It returns other errors, and nil, unchanged.
func markFull(err error) error {
	if err != nil && (objects.CauseOf(err) == objects.CauseFull || fullText.MatchString(err.Error())) {
		return fmt.Errorf("%w: %w", ErrFull, err)
	}
	return err
}

// cleanUpIfFull deletes the tables of a backup that ran out of space, because they would keep the destination full. After other
// failures the tables stay, so that the next attempt can reuse them. The caller holds the lock.
func (s Store) cleanUpIfFull(ctx context.Context, cluster string, failure error) error {
	if !errors.Is(failure, ErrFull) {
		return failure
	}
	if err := s.sweep(ctx, cluster, keepAll); err != nil {
		return fmt.Errorf("%w; the tables that the failed backup wrote could not be deleted: %w", failure, err)
	}
	return failure
}

// trim prunes old backups after a new backup has failed, so that an operator can free space by lowering the setting backup-keep. It removes nothing unless the
// newest scheduled backup is intact. It deletes manifests before it takes the lock, because writing the lock object may need their space.
func (s Store) trim(ctx context.Context, cluster string, keep int, progress Progress) error {
	all, err := s.entries(ctx, cluster)
	if err != nil || len(all) <= keep {
		return err
	}
	var newest Backup
	var scheduled []Entry
	for _, e := range slices.Backward(all) {
		b, err := s.Open(ctx, e)
		switch {
		case errors.Is(err, objects.ErrNotFound):
		case err != nil:
			return err
		case b.GetKind() == nodev1.Manifest_KIND_SCHEDULED:
			if len(scheduled) == 0 {
				newest = b
			}
			scheduled = append(scheduled, e)
		}
	}
	if len(scheduled) <= keep {
		return nil
	}
	if err := newest.Verify(ctx, progress); err != nil {
		return err
	}
	for _, e := range scheduled[keep:] {
		if err := s.delete(ctx, e.name()); err != nil {
			return err
		}
	}
	return s.locked(ctx, cluster, progress, func(ctx context.Context) error { return s.sweep(ctx, cluster, keepAll) })
}

// fullText matches the out-of-space errors of stores that a program supplies, which need not have a cause.
var fullText = regexp.MustCompile(`(?i)quota ?exceeded|exceeds quota|storage ?full|insufficient ?storage|minimum free (drive|disk)`)
