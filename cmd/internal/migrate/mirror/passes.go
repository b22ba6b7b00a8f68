package mirror

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// recentOverlap is how far each pass over the newest blocks overlaps the previous one: its time range starts this long before
	// the previous pass began. The overlap is needed because a profile's timestamp is the start of its collection, typically 15 s
	// before the profile arrives.
	recentOverlap = 45 * time.Second
	// recentMax limits how far into the past a pass over the newest blocks reaches after earlier passes have failed. A full pass
	// copies anything older.
	recentMax = 10 * time.Minute
	// recentAhead is how far into the future a pass over the newest blocks reaches, to allow for writers whose clocks are ahead.
	recentAhead = 10 * time.Minute
	// tenantsMaxAge is how long passes over the newest blocks cache the list of tenants. Pyroscope scans its whole index to build
	// that list.
	tenantsMaxAge = 10 * time.Second
	// tenantsPerQuery bounds the tenants of one query.
	tenantsPerQuery = 1000

	// A full pass reads each tenant in time windows. It starts with the length firstWindow, and adjusts the length so that a
	// window holds about windowBlocks blocks.
	firstWindow  = 6 * time.Hour
	minWindow    = time.Second
	windowBlocks = 2000

	progressInterval = 10 * time.Second
)

// window is a part of the index: tenants, and an inclusive range of data time in Unix milliseconds.
type window struct {
	tenants  []string
	from, to int64
}

// sync makes the target agree with the source within a window. It splits the window if a response is too large. It calls the given
// callback for each block that the source returns.
func (m *Mirror) sync(ctx context.Context, w window, listed func(*metastorev1.BlockMeta)) error {
	request := &metastorev1.QueryMetadataRequest{TenantId: w.tenants, StartTime: w.from, EndTime: w.to, Query: "{}"}
	inSource, err := m.source.query(ctx, request)
	var inTarget blocks
	if err == nil {
		inTarget, err = m.target.query(ctx, request)
	}
	first, second, divisible := w.halves()
	if tooLarge(err) && divisible {
		if err := m.sync(ctx, first, listed); err != nil {
			return err
		}
		return m.sync(ctx, second, listed)
	}
	if err != nil {
		return err
	}
	differing := suspects{}
	var segments []string
	for id, block := range inSource {
		listed(block)
		// A writer may have added a segment to both sides. The mirror must still record the segment in its state, so that it can
		// remove the segment from the target once the source has compacted it.
		unknown := m.toSkerry() && block.GetCompactionLevel() == 0 && !m.state.remembers(id)
		if unknown {
			segments = append(segments, id)
		}
		if unknown || inTarget[id] == nil {
			differing[placeOf(block)] = append(differing[placeOf(block)], id)
		}
	}
	for id, block := range inTarget {
		if inSource[id] == nil && (block.GetCompactionLevel() > 0 || m.state.remembers(id)) {
			differing[placeOf(block)] = append(differing[placeOf(block)], id)
		}
	}
	return m.reconcile(ctx, differing, segments)
}

// span is the length of a window. Times may lie so far apart that their difference does not fit an int64.
func (w window) span() uint64 { return uint64(w.to) - uint64(w.from) }

func (w window) halves() (first, second window, divisible bool) {
	first, second = w, w
	if len(w.tenants) > 1 {
		first.tenants, second.tenants = w.tenants[:len(w.tenants)/2], w.tenants[len(w.tenants)/2:]
		return first, second, true
	}
	first.to = w.from + int64(w.span()/2)
	second.from = first.to + 1
	return first, second, w.span() > uint64(minWindow.Milliseconds())
}

// allTenants lists the tenants of both metastores. Pyroscope lists a tenant only after the tenant's first compaction, whereas Skerry
// lists a tenant as soon as one segment has its data.
func (m *Mirror) allTenants(ctx context.Context) ([]string, error) {
	inSource, err := m.source.listTenants(ctx)
	if err != nil {
		return nil, err
	}
	inTarget, err := m.target.listTenants(ctx)
	all := slices.Concat(inSource, inTarget)
	slices.Sort(all)
	return slices.Compact(all), err
}

// recentPass copies the blocks with the newest data.
type recentPass struct {
	mirror  *Mirror
	tenants []string
	listed  time.Time
}

func (p *recentPass) run(ctx context.Context) error {
	m, started := p.mirror, time.Now()
	if time.Since(p.listed) > tenantsMaxAge {
		tenants, err := m.allTenants(ctx)
		if err != nil {
			return err
		}
		p.tenants, p.listed = tenants, started
	}
	from := started.Add(-min(m.Lag()+recentOverlap, recentMax))
	for tenants := range slices.Chunk(p.tenants, tenantsPerQuery) {
		w := window{tenants: tenants, from: from.UnixMilli(), to: started.Add(recentAhead).UnixMilli()}
		if err := m.sync(ctx, w, func(*metastorev1.BlockMeta) {}); err != nil {
			return err
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.current = started
	return nil
}

// fullPass compares all blocks: first by queries, tenant by tenant, and then by the names of the objects in the bucket.
// The bucket shows what Pyroscope's queries leave out: tenants that were never compacted, and data that arrived late.
type fullPass struct {
	mirror *Mirror
	// seen has the blocks that the source has listed.
	seen    map[ulid.ULID]struct{}
	objects uint64
	// noted is the time of the last line of progress.
	noted time.Time
}

// completePass repeats a full pass until one succeeds.
func (m *Mirror) completePass(ctx context.Context) error {
	for {
		err := m.fullPass(ctx)
		if err == nil || isFatal(err) {
			return err
		}
		if ctx.Err() == nil && m.failed("full") {
			m.notef("a full pass failed, and will be repeated: %v", err)
		}
		if err := sleep(ctx, m.options.Interval); err != nil {
			return err
		}
	}
}

func (m *Mirror) fullPass(ctx context.Context) error {
	started, before := time.Now(), m.Totals()
	p := &fullPass{mirror: m, seen: map[ulid.ULID]struct{}{}, noted: started}
	if err := m.checkStock(ctx); err != nil {
		return err
	}
	tenants, err := m.allTenants(ctx)
	if err != nil {
		return err
	}
	for i, tenant := range tenants {
		if err := p.tenant(ctx, tenant, func() { p.progress("tenant %d of %d, %d blocks", i+1, len(tenants), len(p.seen)) }); err != nil {
			return err
		}
	}
	for _, prefix := range []string{blockobject.BlockPrefix, blockobject.SegmentPrefix} {
		if err := p.folder(ctx, prefix); err != nil {
			return err
		}
	}
	m.metrics.fullPass.Set(float64(started.UnixMilli()) / 1000)
	m.mu.Lock()
	after, compacted := m.totals, m.lastResult.After(started)
	m.mu.Unlock()
	verdict := "no new compaction results: the target is in sync"
	if compacted || after.Rejected > before.Rejected {
		verdict = "the target may not be in sync yet"
	}
	m.notef("full pass in %s: %d blocks listed, %d objects checked, %d added, %d forgotten, %d rejected; %s", time.Since(started).Round(time.Millisecond),
		len(p.seen), p.objects, after.Added-before.Added, after.Forgotten-before.Forgotten, after.Rejected-before.Rejected, verdict)
	return nil
}

func (p *fullPass) progress(format string, args ...any) {
	if time.Since(p.noted) >= progressInterval {
		p.noted = time.Now()
		p.mirror.notef("full pass: "+format+"; lag %s", append(args, p.mirror.Lag().Round(100*time.Millisecond))...)
	}
}

// pace enforces Options.Rate. It sleeps until the given number of blocks, divided by the time since the given start, is within that
// rate.
func (p *fullPass) pace(ctx context.Context, since time.Time, blocks int) error {
	if p.mirror.options.Rate == 0 {
		return ctx.Err()
	}
	return sleep(ctx, time.Duration(float64(blocks)/p.mirror.options.Rate*float64(time.Second))-time.Since(since))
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
	rest, err := p.mirror.dataRange(ctx, tenant)
	if err != nil {
		return err
	}
	for length := firstWindow.Milliseconds(); rest.from <= rest.to; {
		w, started, count := rest, time.Now(), 0
		if rest.span() >= uint64(length) {
			w.to = w.from + length - 1
		}
		err := p.mirror.sync(ctx, w, func(block *metastorev1.BlockMeta) {
			count++
			// A block with an invalid id has no object, so the pass over the bucket does not look for it.
			if id, err := metastorev1.ParseID(block.GetId()); err == nil {
				p.seen[id] = struct{}{}
			}
		})
		if err != nil {
			return err
		}
		progress()
		if err := p.pace(ctx, started, count); err != nil || w.to == rest.to {
			return err
		}
		rest.from = w.to + 1
		if count < windowBlocks/2 {
			length = min(2*length, math.MaxInt64/4)
		} else if count > 2*windowBlocks {
			length = max(length/2, minWindow.Milliseconds())
		}
	}
	return nil
}

// placeOfObject returns the tenant and shard under which an object's block is indexed.
func placeOfObject(l blockobject.Location) place {
	if l.Kind == blockobject.Block {
		return place{tenant: l.Directory, shard: l.Shard}
	}
	return place{shard: l.Shard}
}

// folder lists the objects below a prefix, and reconciles those of their blocks that no query has returned.
func (p *fullPass) folder(ctx context.Context, prefix string) error {
	unlisted, count, started := suspects{}, 0, time.Now()
	flush := func() error {
		if err := p.mirror.reconcile(ctx, unlisted, nil); err != nil {
			return err
		}
		err := p.pace(ctx, started, count)
		unlisted, count, started = suspects{}, 0, time.Now()
		return err
	}
	for entry, err := range p.mirror.options.Bucket.List(ctx, objects.ListOptions{Prefix: prefix}) {
		if err != nil {
			return err
		}
		location, isBlock := blockobject.Parse(entry.Name)
		if !isBlock {
			continue
		}
		p.objects++
		p.progress("%d objects checked", p.objects)
		if _, listed := p.seen[location.ID]; listed {
			continue
		}
		at := placeOfObject(location)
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
