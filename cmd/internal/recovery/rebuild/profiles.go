package rebuild

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/copies"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// comparedMax limits the services that are compared concurrently, because the digests of a large dataset take about 100 MB.
	comparedMax = 8
	// readAhead is the number of one service's datasets that are read concurrently.
	readAhead = 4
)

// readProfiles reads the datasets that a comparison wants, and has them divided into lots.
func (r *run) readProfiles(ctx context.Context, c *comparison) error {
	services := slices.Collect(maps.Values(c.cover))
	return each(ctx, min(r.options.Concurrency, comparedMax), services, func(ctx context.Context, spans []span) error {
		return r.sweep(ctx, c, filter(spans, func(s span) bool { return c.wanted[s.dataset] }))
	})
}

// sweep reads one service's datasets in the order of their start. It keeps a dataset in memory only until no later one
// can overlap it.
func (r *run) sweep(ctx context.Context, c *comparison, spans []span) error {
	var open []*loaded
	for len(spans) > 0 {
		n := min(len(spans), readAhead, r.options.Concurrency)
		for _, next := range spans[:n] {
			open = append(open, &loaded{span: next})
		}
		spans = spans[n:]
		if err := each(ctx, n, open[len(open)-n:], r.load); err != nil {
			return err
		}
		slices.SortFunc(open, func(a, b *loaded) int { return a.of.number - b.of.number })
		ended := func(d *loaded) bool { return len(spans) == 0 || d.dataset.MaxTime < spans[0].dataset.MinTime }
		for _, d := range filter(open, ended) {
			if err := r.divide(ctx, c, d, open); err != nil {
				return err
			}
		}
		open = slices.DeleteFunc(open, ended)
	}
	return nil
}

// divide puts the profiles of a dataset into lots, and with them all those of the same series and time in the open
// datasets. Where ids and totals do not tell profiles apart, it first reads their datasets again, with the contents.
func (r *run) divide(ctx context.Context, c *comparison, d *loaded, open []*loaded) error {
	for i := 0; i < len(d.profiles); i++ {
		if d.done[i] {
			continue
		}
		p := d.profiles[i]
		all := gather(p, open)
		for _, unsettled := range copies.Unsettled(all) {
			if unsettled.withContents {
				continue
			}
			unsettled.withContents = true
			if err := r.load(ctx, unsettled); err != nil {
				return err
			}
			all = gather(p, open)
		}
		c.divide(all, datasetOf(d.of.block, d.dataset))
	}
	return nil
}

// load reads the profiles of a dataset, or marks its block as unreadable.
func (r *run) load(ctx context.Context, d *loaded) error {
	o, err := d.of, profileids.ErrUnreadable
	if !o.absent {
		if err := r.pace(ctx); err != nil {
			return err
		}
		d.profiles, err = copies.Read(ctx, r.bucket, o.entry.Name, d.dataset, d.withContents, nil)
		// Contents change the order only within a slot, so the marks remain valid.
		if len(d.done) != len(d.profiles) {
			d.done = make([]bool, len(d.profiles))
			r.update(func(c *Counts) { c.Compared++ })
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch gone := errors.Is(err, objects.ErrNotFound); {
	case gone && o.indexed() && r.options.Restored != nil:
		return fmt.Errorf("%w; the object was deleted during the scan: make sure that the old cluster is stopped", err)
	case gone && o.state == unindexed:
		o.reject(Gone, "")
	case errors.Is(err, objects.ErrUnreadable):
		o.storeErr = err
	case !gone && !errors.Is(err, profileids.ErrUnreadable):
		return err
	}
	o.unreadable = true
	return nil
}
