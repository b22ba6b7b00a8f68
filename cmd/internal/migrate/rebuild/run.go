package rebuild

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/skerrydb/skerry/proto/blockobject"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// run is one pass over a bucket.
type run struct {
	bucket  objects.Bucket
	index   Index
	options Options
	pace    *pace
	// entries lists, for each shard, the objects that the index referred to at the start, with the tenant of each.
	entries map[uint32]map[blockobject.Location]string
	// quarantined lists the ids of blocks that must not be added.
	quarantined []string
	// removals holds the operators' removals of blocks, by object name.
	removals map[string]*backup.Removal
	// checks is set by Check, which also examines the indexed blocks.
	checks bool
	// listedAt is when the listing of the current shard began.
	listedAt time.Time

	mu     sync.Mutex
	counts Counts
}

func newRun(bucket objects.Bucket, index Index, options Options) (*run, error) {
	if err := options.validate(); err != nil {
		return nil, err
	}
	if options.Restored != nil {
		options.Since = time.Time{}
	}
	return &run{
		bucket: newProbing(bucket), index: index, options: options, pace: newPace(options.Rate),
		counts: Counts{Verdicts: map[Verdict]uint64{}},
	}, nil
}

func (r *run) counted() Counts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts.clone()
}

func (r *run) update(change func(*Counts)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.counts)
	if r.options.Progress != nil {
		r.options.Progress(r.counts)
	}
}

// found reports the verdict of an object.
func (r *run) found(verdict Verdict, o *object, detail string) {
	finding := Finding{verdict, o.entry.Name, cmp.Or(detail, o.doubt), o.doubt != ""}
	r.update(func(c *Counts) {
		c.Verdicts[verdict]++
		if finding.Unproven {
			c.Unproven++
		}
	})
	if r.options.Found != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.options.Found(finding)
	}
}

// mayChange calls Options.MayChange, if that is set.
func (r *run) mayChange(ctx context.Context) error {
	if r.options.MayChange == nil {
		return nil
	}
	return r.options.MayChange(ctx)
}

// shards lists the shards that have objects in the bucket, or blocks in the index.
func (r *run) shards(ctx context.Context) ([]uint32, error) {
	all := map[uint32]bool{}
	for shard := range r.entries {
		all[shard] = true
	}
	for _, prefix := range []string{blockobject.BlockPrefix, blockobject.SegmentPrefix} {
		directories, err := r.directories(ctx, prefix)
		if err != nil {
			return nil, err
		}
		for _, directory := range directories {
			if shard, err := strconv.ParseUint(directory, 10, 32); err == nil {
				all[uint32(shard)] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(all)), nil
}

// directories lists the directories directly below a prefix.
func (r *run) directories(ctx context.Context, prefix string) ([]string, error) {
	var all []string
	for entry, err := range r.bucket.List(ctx, objects.ListOptions{Prefix: prefix, Delimited: true}) {
		if err != nil {
			return nil, err
		}
		if entry.Prefix {
			all = append(all, strings.TrimSuffix(strings.TrimPrefix(entry.Name, prefix), "/"))
		}
	}
	return all, nil
}

// tenants lists the tenants that have blocks in a shard.
func (r *run) tenants(ctx context.Context, shard uint32) ([]string, error) {
	return r.directories(ctx, shardPrefix(blockobject.BlockPrefix, shard))
}

func shardPrefix(prefix string, shard uint32) string {
	return prefix + strconv.FormatUint(uint64(shard), 10) + "/"
}

// objects lists the block objects in one directory.
func (r *run) objects(ctx context.Context, kind blockobject.Kind, shard uint32, directory string) ([]*object, error) {
	prefix := blockobject.BlockPrefix
	if kind == blockobject.Segment {
		prefix = blockobject.SegmentPrefix
	}
	prefix = shardPrefix(prefix, shard) + directory + "/"
	var all []*object
	strays := uint64(0)
	for entry, err := range r.bucket.List(ctx, objects.ListOptions{Prefix: prefix}) {
		if err != nil {
			return nil, err
		}
		location, ok := blockobject.Parse(entry.Name)
		if !ok {
			strays++
			continue
		}
		location.Directory = directory // share one string among all objects, to save memory
		all = append(all, &object{location: location, entry: entry})
	}
	r.update(func(c *Counts) { c.Strays += strays })
	return all, nil
}

// each calls a function for every element, with at most atATime calls in flight. It stops at the first error.
func each[T any](ctx context.Context, atATime int, all []T, do func(context.Context, T) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	next := make(chan T)
	var workers sync.WaitGroup
	for range min(atATime, len(all)) {
		workers.Go(func() {
			for one := range next {
				if err := do(ctx, one); err != nil {
					cancel(err)
					return
				}
			}
		})
	}
	for _, one := range all {
		select {
		case next <- one:
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			break
		}
	}
	close(next)
	workers.Wait()
	return context.Cause(ctx)
}

// filter returns a new slice with the elements that a function selects.
func filter[T any](all []T, selects func(T) bool) (some []T) {
	for _, one := range all {
		if selects(one) {
			some = append(some, one)
		}
	}
	return some
}
