package backup

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/skerrydb/skerry/internal/shell"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// Remove deletes a backup and the tables that no other backup uses. It deletes the manifest before it takes the lock, because a full
// destination may need that space to store the lock.
func (s Store) Remove(ctx context.Context, e Entry, progress Progress) error {
	if err := s.delete(ctx, e.name()); err != nil {
		return err
	}
	err := s.locked(ctx, e.Cluster, progress, func(ctx context.Context) error { return s.sweep(ctx, e.Cluster, keepAll) })
	if err != nil {
		return fmt.Errorf("backup %s is removed, but its tables stay until the next removal or scheduled backup: %w", e.ID, err)
	}
	return nil
}

func keepAll(Backup, bool) bool { return true }

// prune removes the cluster's oldest scheduled backups until only the given number remain. It always keeps the backup b, even if
// clock skew makes other backups look newer. A backup that lacks tables does not count: the write of its manifest may have
// timed out, and landed after its tables were deleted.
func (b Backup) prune(ctx context.Context, keep int, progress Progress) error {
	return b.Store.locked(ctx, b.Cluster(), progress, func(ctx context.Context) error {
		return b.Store.sweep(ctx, b.Cluster(), func(other Backup, complete bool) bool {
			if other.GetKind() != nodev1.Manifest_KIND_SCHEDULED || other.GetId() == b.GetId() {
				return true
			}
			stays := keep > 1
			if complete {
				keep--
			}
			return stays
		})
	})
}

// sweep deletes the backups for which the given function returns false, newest first. It then deletes the tables that no remaining
// backup uses. Manifests are deleted before tables, so every listed backup is complete. The caller holds the lock.
func (s Store) sweep(ctx context.Context, cluster string, stays func(b Backup, complete bool) bool) error {
	stored, err := s.below(ctx, tablesOf(cluster))
	if err != nil {
		return err
	}
	unused := maps.Clone(stored)
	absent := func(t *nodev1.Table) bool { return stored[t.GetName()].Name == "" }
	all, err := s.entries(ctx, cluster)
	if err != nil {
		return err
	}
	for _, e := range slices.Backward(all) {
		b, err := s.Open(ctx, e)
		switch {
		case errors.Is(err, objects.ErrNotFound):
		case errors.Is(err, errDamaged):
			return fmt.Errorf("%w; no tables are deleted until this backup is removed with: %s", err, shell.Command("backup remove", s.Place+"/"+e.ID))
		case err != nil:
			return err
		case stays(b, !slices.ContainsFunc(b.Tables(), absent)):
			for _, t := range b.Tables() {
				delete(unused, t.GetName())
			}
		default:
			if err := s.delete(ctx, e.name()); err != nil {
				return err
			}
		}
	}
	for _, table := range unused {
		if err := s.delete(ctx, table.Name); err != nil {
			return err
		}
	}
	return nil
}
