package backup

import (
	"context"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/internal/settingtable"
	"github.com/skerrydb/skerry/storage/objects"
)

// Places translates a place, which is a folder or bucket as a user names it, into the options for opening it.
type Places func(place string) (objects.Options, error)

// Create opens a place for new backups. If the place is a folder that does not exist, Create creates it.
func (p Places) Create(place string) (Store, error) {
	if err := settingtable.CheckNewPlace(place); err != nil {
		return Store{}, fmt.Errorf("invalid backup location: %w", err)
	}
	return p.open(place, false)
}

// Existing opens a place that must already exist.
func (p Places) Existing(place string) (Store, error) { return p.open(place, true) }

func (p Places) open(place string, existing bool) (Store, error) {
	options, err := p(place)
	if err != nil {
		return Store{}, err
	}
	options.Existing = existing
	options.Private = true
	bucket, err := objects.Open(options, prometheus.NewRegistry())
	if err != nil {
		err = markFull(fmt.Errorf("open %s: %w", place, err))
	}
	return Store{bucket, place}, err
}

// Backup opens the backup named LOCATION/ID, or the newest backup in LOCATION.
func (p Places) Backup(ctx context.Context, name string) (Backup, error) {
	place, id := SplitName(name)
	store, err := p.Existing(place)
	if err != nil {
		return Backup{}, err
	}
	entry, err := store.Find(ctx, id)
	if err != nil {
		return Backup{}, err
	}
	return store.Open(ctx, entry)
}
