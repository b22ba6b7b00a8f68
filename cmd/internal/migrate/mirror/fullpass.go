package mirror

import (
	"context"
	"math"
	"slices"
	"time"
	"unique"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// A full pass reads each tenant in time windows. It starts with the length firstWindow, and adjusts the length so that a
	// window holds about windowBlocks blocks.
	firstWindow  = 6 * time.Hour
	windowBlocks = 2000

	progressInterval = 10 * time.Second
)

// fullPass compares all blocks: first through queries, tenant by tenant, and then through a listing of the bucket. The listing finds
// the blocks that Pyroscope's queries miss: those of tenants that were never compacted, and those with late data.
type fullPass struct {
	pass
	// seen maps the id of each block that a query of the source has returned to the block's tenant and shard.
	seen    map[ulid.ULID]unique.Handle[place]
	orphans map[string]*orphan
	// listed counts the blocks of the current window, and unlisted has the source's compacted blocks that no query has returned.
	listed   int
	unlisted blocks
	// shards holds the shard numbers that occur in the bucket's listing.
	shards  map[uint32]bool
	objects uint64
	// lastWritten is when the newest compacted object was written, by the bucket's clock.
	lastWritten time.Time
	// undecided counts the copied blocks that the source lacks for no known reason. They stay in Skerry.
	undecided int
	// noted is when the last progress line was printed.
	noted time.Time
}

// completePass repeats a full pass until one succeeds.
func (m *Mirror) completePass(ctx context.Context, thorough bool) (*fullPass, error) {
	for {
		p, err := m.fullPass(ctx, thorough)
		if err == nil || isFatal(err) {
			return p, err
		}
		if ctx.Err() == nil && m.failed("full") {
			m.notef("a full pass failed, and will be repeated: %v", err)
		}
		if err := sleep(ctx, m.options.Interval); err != nil {
			return nil, err
		}
	}
}

func (m *Mirror) fullPass(ctx context.Context, thorough bool) (*fullPass, error) {
	started, before := time.Now(), m.Totals()
	p := &fullPass{seen: map[ulid.ULID]unique.Handle[place]{}, orphans: map[string]*orphan{}, unlisted: blocks{}, shards: map[uint32]bool{}, noted: started}
	p.pass = pass{Mirror: m, thorough: thorough, full: p, unsaved: suspects{}}
	for _, step := range []func(context.Context) error{
		m.checkSides, m.checkWitnesses, m.refreshDeletions, p.queries, p.bucket, p.hiddenSegments, p.lateSources, p.flush,
	} {
		if err := step(ctx); err != nil {
			return nil, err
		}
	}
	var err error
	if p.undecided, err = m.judgeOrphans(ctx, p.orphans); err != nil {
		return nil, err
	}
	m.metrics.fullPass.Set(float64(started.UnixMilli()) / 1000)
	after, verdict := m.Totals(), "no new compaction results: the target is in sync"
	outcome := passOutcome{started: started, needsOperator: m.unexplained != nil || after.Rejected > before.Rejected}
	switch _, lastResult := m.activity(); {
	case m.unexplained != nil:
		verdict = "the target is not in sync, and needs an operator: " + m.unexplained.Error()
	case lastResult.After(started) || after.Rejected > before.Rejected || p.undecided > 0:
		verdict = "the target may not be in sync yet"
	default:
		outcome.inSync = true
	}
	m.notePass(outcome)
	m.state.setIncomplete(outcome.needsOperator)
	m.notef("full pass in %s: %d blocks listed, %d objects checked, %d added, %d forgotten, %d rejected; %s", time.Since(started).Round(time.Millisecond),
		len(p.seen), p.objects, after.Added-before.Added, after.Forgotten-before.Forgotten, after.Rejected-before.Rejected, verdict)
	return p, nil
}

// note records a block that a query of the source has returned.
func (p *fullPass) note(block *metastorev1.BlockMeta) {
	p.listed++
	// A block with an invalid id has no object, so the pass over the bucket does not look for it.
	if id, err := metastorev1.ParseID(block.GetId()); err == nil {
		p.seen[id] = unique.Make(placeOf(block))
	}
}

// lateSources examines orphans again if their tenant and shard have a compaction result that only the bucket's listing has found.
// Pyroscope's queries miss results with late data, so such a result may be the orphan's successor.
func (p *fullPass) lateSources(ctx context.Context) error {
	places, again := map[place]bool{}, suspects{}
	for _, result := range p.unlisted {
		places[placeOf(result)] = true
	}
	for id, o := range p.orphans {
		if slices.ContainsFunc(o.tenants, func(tenant string) bool { return places[place{tenant, o.at.shard}] }) {
			again[o.at] = append(again[o.at], id)
			delete(p.orphans, id)
		}
	}
	return p.reconcile(ctx, again, p.unlisted)
}

// queries compares the blocks that the queries of each tenant return.
func (p *fullPass) queries(ctx context.Context) error {
	tenants, err := p.allTenants(ctx)
	if err != nil {
		return err
	}
	for i, tenant := range tenants {
		if err := p.tenant(ctx, tenant, func() { p.progress("tenant %d of %d, %d blocks", i+1, len(tenants), len(p.seen)) }); err != nil {
			return err
		}
	}
	return nil
}

// bucket compares the blocks that have an object, but that no query has returned.
func (p *fullPass) bucket(ctx context.Context) error {
	if err := p.folder(ctx, blockobject.BlockPrefix); err != nil {
		return err
	}
	return p.folder(ctx, blockobject.SegmentPrefix)
}

// hiddenSegments compares the segments that the state object lists, but that this pass has not seen. That happens if all tenants of a segment were deleted,
// so that no query of Skerry returns it, and its object was deleted after compaction. The state object has no shard numbers, so each shard is tried.
func (p *fullPass) hiddenSegments(ctx context.Context) error {
	if len(p.deleted.tenants()) == 0 {
		return nil
	}
	unmet := slices.DeleteFunc(p.state.remembered(), func(text string) bool {
		id, _ := metastorev1.ParseID(text) // An invalid id is merely looked up.
		_, seen := p.seen[id]
		return seen
	})
	found := suspects{}
	for shard := range p.shards {
		for ids := range slices.Chunk(unmet, lookupBlocks) {
			indexed, err := p.target.lookUp(ctx, place{shard: shard}, ids)
			if err != nil {
				return err
			}
			for id := range indexed {
				found[place{shard: shard}] = append(found[place{shard: shard}], id)
			}
		}
	}
	return p.reconcile(ctx, found, nil)
}

func (p *fullPass) progress(format string, args ...any) {
	if time.Since(p.noted) >= progressInterval {
		p.noted = time.Now()
		p.notef("full pass: "+format+"; lag %s", append(args, p.Lag().Round(100*time.Millisecond))...)
	}
}

// pace enforces Options.Rate. It sleeps until the given number of blocks, divided by the time since the given start, is within that
// rate.
func (p *fullPass) pace(ctx context.Context, since time.Time, blocks int) error {
	if p.options.Rate == 0 {
		return ctx.Err()
	}
	return sleep(ctx, time.Duration(float64(blocks)/p.options.Rate*float64(time.Second))-time.Since(since))
}

// dataRange returns the time window in which either metastore has data of a tenant. If neither has any, the window is empty: its
// start is after its end.
func (m *Mirror) dataRange(ctx context.Context, tenant string) (window, error) {
	w := window{tenants: []string{tenant}, from: math.MaxInt64, to: math.MinInt64}
	for _, side := range []*Side{m.source, m.target} {
		response, err := side.tenants.GetTenant(ctx, &metastorev1.GetTenantRequest{TenantId: tenant})
		if err != nil {
			return w, err
		}
		if stats := response.GetStats(); stats.GetDataIngested() {
			w.from, w.to = min(w.from, stats.GetOldestProfileTime()), max(w.to, stats.GetNewestProfileTime())
		}
	}
	return w, nil
}

func (p *fullPass) tenant(ctx context.Context, tenant string, progress func()) error {
	rest, err := p.dataRange(ctx, tenant)
	if err != nil {
		return err
	}
	for length := firstWindow.Milliseconds(); rest.from <= rest.to; {
		w, started := rest, time.Now()
		if rest.span() >= uint64(length) {
			w.to = w.from + length - 1
		}
		p.listed = 0
		if err := p.sync(ctx, w); err != nil {
			return err
		}
		progress()
		if err := p.pace(ctx, started, p.listed); err != nil || w.to == rest.to {
			return err
		}
		rest.from = w.to + 1
		if p.listed < windowBlocks/2 {
			length = min(2*length, math.MaxInt64/4)
		} else if p.listed > 2*windowBlocks {
			length = max(length/2, minWindow.Milliseconds())
		}
	}
	return nil
}

// placeOfObject returns the tenant and shard under which an object's block is indexed.
func placeOfObject(l blockobject.Location) place { return place{l.Tenant(), l.Shard} }

// folder lists the objects below a prefix, and reconciles those of their blocks that no query has returned.
func (p *fullPass) folder(ctx context.Context, prefix string) error {
	unlisted, count, started := suspects{}, 0, time.Now()
	flush := func() error {
		if err := p.reconcile(ctx, unlisted, nil); err != nil {
			return err
		}
		err := p.pace(ctx, started, count)
		unlisted, count, started = suspects{}, 0, time.Now()
		return err
	}
	for entry, err := range p.options.Bucket.List(ctx, objects.ListOptions{Prefix: prefix}) {
		if err != nil {
			return err
		}
		location, isBlock := blockobject.Parse(entry.Name)
		if !isBlock {
			continue
		}
		p.objects++
		p.progress("%d objects checked", p.objects)
		p.shards[location.Shard] = true
		if location.Kind == blockobject.Block && entry.Modified.After(p.lastWritten) {
			p.lastWritten = entry.Modified
		}
		at := placeOfObject(location)
		if p.seen[location.ID] == unique.Make(at) {
			continue
		}
		if o := p.orphans[location.ID.String()]; o != nil {
			o.hasObject = true
			continue
		}
		unlisted[at] = append(unlisted[at], location.ID.String())
		count++
		if count < windowBlocks {
			continue
		}
		if err := flush(); err != nil {
			return err
		}
	}
	return flush()
}
