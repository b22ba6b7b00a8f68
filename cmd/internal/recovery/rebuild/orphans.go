package rebuild

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/profileids/copies"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/shardgroup/removed"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file finds the objects that still hold deleted data, although the index knows none (invariant done-means-gone).
// Nodes run it. So unlike Check, it keeps only LookupMax objects in memory, and reads the profiles of one service at a time.

// Orphan is an unindexed object that has, or may have, the data of some deletions.
type Orphan struct {
	Leftover
	Of []backup.Deletion
	// Stays is empty if the object can be deleted. Otherwise it names the object, the reason and the remedy.
	Stays string
}

// FindOrphans reports the orphans of some deletions, all of which Options.Tombstones must know. No indexed block may
// have their data any more, because a job over such a block could write an orphan's name again.
func FindOrphans(ctx context.Context, bucket objects.Bucket, index Index, options Options,
	deletions []backup.Deletion, found func(Orphan)) error {
	r := &run{facts: facts{options: &options}, bucket: newProbing(bucket), index: index, checks: true}
	if err := r.readRemoved(ctx); err != nil {
		return err
	}
	shards, err := r.shards(ctx)
	if err != nil {
		return err
	}
	byTenant := map[string][]backup.Deletion{"": deletions}
	for _, d := range deletions {
		byTenant[d.Tenant] = append(byTenant[d.Tenant], d)
	}
	for _, shard := range shards {
		for tenant, deletions := range byTenant {
			if err := (&orphanSearch{r, tenant, shard, deletions, found}).folder(ctx); err != nil {
				return err
			}
		}
	}
	return nil
}

// orphanSearch searches a tenant's folder in one shard, or that of segments if the tenant is empty.
type orphanSearch struct {
	*run
	tenant    string
	shard     uint32
	deletions []backup.Deletion
	found     func(Orphan)
}

func (s *orphanSearch) folder(ctx context.Context) error {
	var batch []*object
	for entry, err := range s.bucket.List(ctx, objects.ListOptions{Prefix: removed.Folder(s.tenant, s.shard)}) {
		if errors.Is(err, objects.ErrName) { // No object can have such a name.
			break
		}
		if err != nil {
			return err
		}
		at, isBlock := blockobject.Parse(entry.Name)
		if !isBlock {
			continue
		}
		if len(s.after(at)) == 0 { // Names sort by time.
			break
		}
		if batch = append(batch, &object{location: at, entry: entry}); len(batch) == LookupMax {
			if err := s.examine(ctx, batch); err != nil {
				return err
			}
			batch = nil
		}
	}
	return s.examine(ctx, batch)
}

// after returns the deletions whose cutoffs are not before a block's creation.
func (s *orphanSearch) after(at blockobject.Location) []backup.Deletion {
	return filter(s.deletions, func(d backup.Deletion) bool { return at.ID.Time() <= d.Until })
}

func (s *orphanSearch) examine(ctx context.Context, batch []*object) error {
	if err := s.lookUp(ctx, s.tenant, s.shard, batch); err != nil {
		return err
	}
	batch = slices.DeleteFunc(batch, (*object).indexed)
	err := each(ctx, s.options.Concurrency, batch, func(ctx context.Context, o *object) error {
		if o.footer, o.storeErr = blockobject.Read(ctx, s.bucket, o.entry.Name); o.storeErr == nil {
			o.storeErr = belongs(o.footer, o.location)
		}
		if unavailable(o.storeErr) || errors.Is(o.storeErr, blockobject.ErrFooter) || errors.Is(o.storeErr, errOtherBlock) {
			return nil
		}
		return o.storeErr
	})
	if err != nil {
		return err
	}
	// An orphan that has other data too can go only if the index has that data.
	shared := map[uint32][]*object{}
	for _, o := range batch {
		switch {
		case errors.Is(o.storeErr, objects.ErrNotFound):
		case o.storeErr != nil:
			s.report(o, fmt.Sprintf("cannot be read (%v): make it readable, or delete it", o.storeErr))
		case slices.ContainsFunc(s.deletions, func(d backup.Deletion) bool { return d.Message().HidesAny(o.footer) }):
			causes := s.options.Tombstones.Removed.Judge(o.footer, o.entry.Modified)
			o.block = causes.Without(o.footer, removed.Deleted, removed.Expired)
			switch whole := causes.Whole(o.footer); {
			case slices.Contains(causes, removed.Spanned):
				s.report(o, "may also have data from after the deletion: to give that up, delete the object")
			case whole == removed.Swept, s.options.Tombstones.cover(o.location):
				s.report(o, "has expired, and retention deletes it within a day")
			case whole >= removed.Expired:
				s.report(o, "")
			default:
				shared[o.level()] = append(shared[o.level()], o)
			}
		}
	}
	for level, all := range shared {
		if err := s.compare(ctx, level, all); err != nil {
			return err
		}
	}
	return nil
}

// compare looks for the remaining profiles of orphans in the index. Blocks of a lower level do not count, because their
// job may write an orphan's name again.
func (s *orphanSearch) compare(ctx context.Context, level uint32, all []*object) error {
	search := copies.Search{
		Bucket: s.bucket, Services: 1, Reads: readAhead, Unavailable: unavailable,
		Blocks: func(ctx context.Context, service copies.Service, from, to int64) ([]*metastorev1.BlockMeta, error) {
			blocks, err := s.index.Query(ctx, service, from, to)
			return filter(blocks, func(b *metastorev1.BlockMeta) bool { return b.CompactionLevel >= level }), err
		},
	}
	var blocks []*metastorev1.BlockMeta
	for _, o := range all {
		blocks = append(blocks, o.block)
	}
	pushes, err := search.Run(ctx, blocks)
	for i := 0; i < len(all) && err == nil; i++ {
		reason := ""
		if len(pushes[i]) == 0 || slices.ContainsFunc(pushes[i], func(p *copies.Pushes) bool { return !p.Counted() }) {
			since := all[i].location.ID.Timestamp().UTC().Format(time.RFC3339)
			reason = "may also have the only copy of other profiles: to give those up, delete the object; to keep them, " +
				"follow the report of: " + shell.Command("rebuild -since ?", since)
		}
		s.report(all[i], reason)
	}
	return err
}

func (s *orphanSearch) report(o *object, reason string) {
	orphan := Orphan{Of: s.after(o.location)}
	if o.storeErr == nil {
		orphan.Leftover = o.leftover()
		orphan.Of = filter(orphan.Of, func(d backup.Deletion) bool { return d.Message().HidesAny(o.footer) })
	}
	if reason != "" {
		orphan.Stays = o.entry.Name + " " + reason
	}
	s.found(orphan)
}
