package recorder

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
	"github.com/skerrydb/skerry/storage/objects"
)

// A deletion's record is also its receipt. The directory's leader searches the bucket for the data, and enters what it
// has found (invariant done-means-gone).

const (
	// uploadsEnd is how long after a cutoff the segments from before it may still be uploaded.
	uploadsEnd = 30 * time.Second
	// checksMax bounds the deletions of one search. They share the listing of the segments.
	checksMax = 100
	// A deletion is looked at again after a twentieth of its age, but at least every recheckMax.
	recheckMax = time.Hour
)

// SetCheck sets the function with which CheckBucket searches.
func (r *Recorder) SetCheck(check records.Check) { r.check.Store(&check) }

// CheckBucket completes the receipts of deletions, until the context ends.
func (r *Recorder) CheckBucket(ctx context.Context) {
	next := map[string]time.Time{}
	for loops.Pause(ctx, r.options.Interval) {
		// Otherwise the objects that the index lacks may be those of another metastore, as in a trial before a migration.
		check := r.check.Load()
		if check == nil || !r.options.Bucket.Reconciled() {
			continue
		}
		due := r.due(next)
		if len(due) == 0 {
			continue
		}
		checked, err := (*check)(ctx, r.options.Bucket.Store(), due)
		for deletion, remains := range checked {
			err = cmp.Or(err, r.enter(ctx, deletion, remains))
		}
		r.warn(ctx, err)
	}
}

// due returns the deletions whose turn it is, and notes when each has its next one.
func (r *Recorder) due(next map[string]time.Time) (due []records.Deletion) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for id, record := range r.known {
		open := record.Deletion != nil && record.LeftOut == "" && record.Checked.IsZero()
		if !open {
			delete(next, id)
		} else if len(due) < checksMax && settled(record.Deletion.Until) && !time.Now().Before(next[id]) {
			next[id] = time.Now().Add(min(time.Since(record.Written)/20, recheckMax))
			due = append(due, *record.Deletion)
		}
	}
	return due
}

func settled(cutoff uint64) bool { return time.Since(time.UnixMilli(int64(cutoff))) > uploadsEnd }

// enter writes the outcome of a search into a deletion's record.
func (r *Recorder) enter(ctx context.Context, deletion records.Deletion, remains []string) error {
	return r.asOwner(ctx, func(ctx context.Context, store objects.Bucket) error {
		id := records.Record{Deletion: &deletion}.ID()
		record, err := records.Get(ctx, store, id)
		if err != nil || record.Deletion == nil {
			return err
		}
		v1, err := blocksOfV1(ctx, store, deletion.Tenant)
		done := len(remains)+len(v1) == 0
		if err != nil || !done && slices.Equal(remains, record.Remains) {
			return err
		}
		if record.Remains = remains; done {
			record.Checked = time.Now().UTC()
		}
		return r.put(ctx, store, id, record)
	})
}

// blocksOfV1 returns a receipt's line about the blocks that Pyroscope's v1 storage has of a tenant, if there are any.
func blocksOfV1(ctx context.Context, store objects.Bucket, tenant string) ([]string, error) {
	folder := tenant + "/phlaredb/"
	// Each block is a folder that is named by a ULID. The other entries are indexes and marks.
	for _, err := range store.List(ctx, objects.ListOptions{Prefix: folder + "0", Delimited: true}) {
		if errors.Is(err, objects.ErrName) {
			break
		}
		if err != nil {
			return nil, err
		}
		return []string{folder + " has blocks of Pyroscope's v1 storage, which Skerry does not manage, and which queries " +
			"may still find: wait until their retention has passed, or delete that folder, with all the tenant's v1 data"}, nil
	}
	return nil, nil
}

// AddReceipts sets the receipt of each of a tenant's deletions. If the bucket fails, it uses the node's last listing.
func (r *Recorder) AddReceipts(ctx context.Context, tenant string, all []*nodev1.ServiceDeletion) {
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	store := r.options.Bucket.Store()
	var reads errgroup.Group
	reads.SetLimit(writesAtOnce)
	for _, d := range all {
		d.Receipt = &nodev1.Receipt{ClusterId: r.cluster().GetClusterId(), Ordered: d.Until}
		if store == nil || r.check.Load() == nil {
			d.Receipt.Unchecked = fmt.Sprintf("node %s has no bucket that it could check", r.options.Cluster.ID())
			continue
		}
		reads.Go(func() error {
			record := r.newest(ctx, store, records.DeletionOf(d.Of(tenant)))
			d.Receipt = &nodev1.Receipt{
				ClusterId: cmp.Or(record.Cluster, d.Receipt.ClusterId), By: record.By, Remains: slices.Clone(record.Remains),
				Ordered: cmp.Or(millis(record.Written), d.Until), Checked: millis(record.Checked),
			}
			return nil
		})
	}
	_ = reads.Wait() // No read returns an error.
	open := slices.DeleteFunc(slices.Clone(all), func(d *nodev1.ServiceDeletion) bool {
		return d.Receipt.Checked > 0 || d.Receipt.Unchecked != ""
	})
	if len(open) == 0 {
		return
	}
	v1, _ := blocksOfV1(ctx, store, tenant) // After an error the receipts stay open all the same.
	for _, d := range open {
		d.Receipt.Remains = append(d.Receipt.Remains, v1...)
		if settled(d.Until) && !r.options.Bucket.Reconciled() {
			d.Receipt.Unchecked = "the bucket is checked only once the cluster owns it, and the index has all its blocks: " +
				"see skerry doctor"
			d.Receipt.Remains = append(d.Receipt.Remains, d.Receipt.Unchecked)
		}
	}
}

func millis(t time.Time) uint64 { return uint64(max(0, t.UnixMilli())) }

// newest returns a deletion's record. Only one that is not complete costs a request.
func (r *Recorder) newest(ctx context.Context, store objects.Bucket, deletion records.Deletion) records.Record {
	id := records.Record{Deletion: &deletion}.ID()
	record, _ := r.lookUp(id)
	if !record.Checked.IsZero() {
		return record
	}
	stored, err := records.Get(ctx, store, id)
	if err != nil || stored.Deletion == nil {
		return record
	}
	if !stored.Checked.IsZero() {
		r.remember(id, stored)
	}
	return stored
}
