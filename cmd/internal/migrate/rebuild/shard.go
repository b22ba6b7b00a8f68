package rebuild

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/migrate/copies"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// shard processes the objects of one shard. It holds the metadata of all the shard's blocks in memory.
func (r *run) shard(ctx context.Context, shard uint32) error {
	r.listedAt = time.Now()
	all, absent, err := r.read(ctx, shard)
	if err != nil {
		return err
	}
	if r.options.Restored != nil {
		err = r.catchUp(ctx, shard, all, absent)
	} else {
		err = r.addMissing(ctx, shard, all, absent)
	}
	if err != nil {
		return err
	}
	var found []*judged
	for _, o := range filter(all, r.selected) {
		verdict, detail := r.judge(o)
		found = append(found, &judged{o, verdict, detail})
	}
	if r.checks {
		if err := r.check(ctx, all, absent, found); err != nil {
			return err
		}
	}
	for _, j := range found {
		r.found(j.verdict, j.object, j.detail)
		if j.deleted && r.options.Deleted != nil {
			r.options.Deleted(j.leftover())
		}
	}
	return ctx.Err()
}

// addMissing adds the blocks whose profiles a running index lacks. If the index ignores a block, no other one takes its
// place, because the block may just have been compacted.
func (r *run) addMissing(ctx context.Context, shard uint32, all, absent []*object) error {
	if r.options.Doubtful {
		for _, o := range all {
			o.chosen = o.barred == ""
		}
	} else {
		// Absent blocks have rivals too, because their objects may come back.
		live := filter(slices.Concat(all, absent), func(o *object) bool { return o.barred != Tombstoned })
		compared, lots, err := r.findLots(ctx, live)
		if err != nil {
			return err
		}
		r.selectBlocks(compared, lots)
	}
	// Young blocks take part in the selection. Otherwise an older copy of their profiles would be added.
	missing := filter(all, func(o *object) bool { return o.chosen && !o.counts() && r.selected(o) && !r.waits(o) })
	if r.options.DryRun {
		return nil
	}
	missing, err := r.outlastDeletions(ctx, missing)
	if err != nil {
		return err
	}
	if len(missing) > 0 {
		if err := r.mayChange(ctx); err != nil {
			return err
		}
	}
	if err := r.add(ctx, shard, missing); err != nil {
		return err
	}
	return r.ignoreLetters(ctx, shard, all)
}

// ignoreLetters has the index ignore the compacted segments that still have a dead letter. A new cluster does not
// remember their compaction, and would add them beside their results.
func (r *run) ignoreLetters(ctx context.Context, shard uint32, all []*object) error {
	compacted := map[ulid.ULID]bool{}
	for _, o := range all {
		settled := len(r.lacking(o)) == 0 || r.options.Overlapping == SkipOverlapping
		inResult := slices.ContainsFunc(o.rivals, (*object).counts) || slices.ContainsFunc(o.holds, func(l *lot) bool {
			return slices.ContainsFunc(l.similar, func(s similar) bool { return s.in.counts() && s.answer() != copies.No })
		})
		if o.level() == 0 && !o.chosen && settled && r.asked(o) && inResult {
			compacted[o.location.ID] = true
		}
	}
	if len(compacted) == 0 || r.options.IgnoreSegment == nil || r.options.Tenant != "" || r.options.DryRun {
		return nil
	}
	for entry, err := range r.bucket.List(ctx, objects.ListOptions{Prefix: shardPrefix(blockobject.DeadLetterPrefix, shard)}) {
		if letter, _ := blockobject.ParseDeadLetter(entry.Name); err == nil && compacted[letter.ID] {
			err = r.options.IgnoreSegment(ctx, shard, letter.ID.String())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// add adds blocks to the index, and bars those that it does not list afterwards.
func (r *run) add(ctx context.Context, shard uint32, missing []*object) error {
	for some := range slices.Chunk(missing, r.options.Concurrency) {
		blocks := make([]*metastorev1.BlockMeta, len(some))
		for i, o := range some {
			// The footer has the deleted services too, so the index has the block rewritten without them.
			if o.footer == nil { // The catch-up has removed the block for a result that was then refused.
				footer, err := blockobject.Read(ctx, r.bucket, o.entry.Name)
				if errors.Is(err, objects.ErrUnreadable) {
					footer, err = o.block, nil
				}
				if err != nil {
					return err
				}
				o.footer = footer
			}
			blocks[i] = o.footer
		}
		refusals, err := r.index.Add(ctx, blocks)
		if err != nil {
			return err
		}
		for _, o := range some {
			if reason, refused := refusals[o.footer]; refused {
				o.bar(Refused, reason)
			}
		}
	}
	for tenant, some := range byOwner(missing) {
		if err := r.lookUp(ctx, tenant, shard, some); err != nil {
			return err
		}
	}
	for _, o := range missing {
		if !o.indexed {
			o.bar(Tombstoned, "the block was submitted to the index, but is not listed there: "+
				"the block is scheduled for deletion, is older than its tenant's deletion, or was compacted; "+
				"the index accepts a compacted block again only 25 hours after its compaction, not counting downtime")
		}
	}
	return nil
}

// byOwner groups blocks by their tenant, which is empty for segments.
func byOwner(all []*object) map[string][]*object {
	groups := map[string][]*object{}
	for _, o := range all {
		tenant := blockobject.Tenant(o.block)
		groups[tenant] = append(groups[tenant], o)
	}
	return groups
}
