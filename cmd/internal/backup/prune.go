package backup

import (
	"context"
	"fmt"
	"slices"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Remove deletes a backup, and the tables that only it had.
func (s Store) Remove(ctx context.Context, e Entry, progress Progress) error {
	return s.locked(ctx, e.Cluster, progress, func(ctx context.Context) error {
		if err := s.delete(ctx, e.name()); err != nil {
			return err
		}
		return s.sweep(ctx, e.Cluster, func(Backup) bool { return true })
	})
}

// Prune removes the oldest scheduled backups of the cluster, so that so many stay. This one is among them, whatever
// clocks said of the others.
func (b Backup) Prune(ctx context.Context, keep int, progress Progress) error {
	return b.Store.locked(ctx, b.Cluster(), progress, func(ctx context.Context) error {
		return b.Store.sweep(ctx, b.Cluster(), func(other Backup) bool {
			if other.GetKind() != nodev1.Manifest_KIND_SCHEDULED || other.GetId() == b.GetId() {
				return true
			}
			keep--
			return keep > 0
		})
	})
}

// sweep asks of each backup, the newest first, whether it stays. Manifests go before tables, so what is listed is whole.
func (s Store) sweep(ctx context.Context, cluster string, stays func(Backup) bool) error {
	unused, err := s.below(ctx, tablesOf(cluster))
	if err != nil {
		return err
	}
	all, err := s.List(ctx)
	if err != nil {
		return err
	}
	for _, e := range slices.Backward(all) {
		if e.Cluster != cluster {
			continue
		}
		b, err := s.Open(ctx, e)
		if err != nil {
			return fmt.Errorf("%w; no table is deleted while it is there: skerry backup remove %s/%s", err, s.Place, e.ID)
		}
		if stays(b) {
			for _, t := range b.Tables() {
				delete(unused, t.GetName())
			}
		} else if err := s.delete(ctx, e.name()); err != nil {
			return err
		}
	}
	for _, table := range unused {
		if err := s.delete(ctx, table.Name); err != nil {
			return err
		}
	}
	return nil
}
