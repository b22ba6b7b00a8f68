package mirror

import (
	"context"
	"slices"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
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

	// minWindow is the length below which a window is not split.
	minWindow = time.Second
)

// window is a part of the index: tenants, and an inclusive range of data time in Unix milliseconds.
type window struct {
	tenants  []string
	from, to int64
}

// pass holds the state that a full pass and a pass over the newest blocks both need.
type pass struct {
	*Mirror
	// thorough compares the full metadata of all blocks.
	thorough bool
	// full is nil in a pass over the newest blocks.
	full *fullPass
	// unsaved collects the ids of new segments, to store them with one write of the state object. Each write may have to wait for writeInterval.
	unsaved suspects
}

// sync makes the target agree with the source within a window, but leaves new segments to flush. It splits the window if a response is too large.
func (p *pass) sync(ctx context.Context, w window) error {
	request := &metastorev1.QueryMetadataRequest{TenantId: w.tenants, StartTime: w.from, EndTime: w.to, Query: "{}"}
	inSource, err := p.source.query(ctx, request)
	var inTarget blocks
	if err == nil {
		inTarget, err = p.target.query(ctx, request)
	}
	first, second, divisible := w.halves()
	if tooLarge(err) && divisible {
		if err := p.sync(ctx, first); err != nil {
			return err
		}
		return p.sync(ctx, second)
	}
	if err != nil {
		return err
	}
	differing := suspects{}
	for id, block := range inSource {
		if p.full != nil {
			p.full.note(block)
		}
		p.state.offerWitness(inTarget[id])
		at := placeOf(block)
		// A writer may have added a segment to both sides. The mirror must still record the segment in its state, so that it can
		// remove the segment from the target once the source has compacted it.
		unsaved := p.toSkerry() && block.GetCompactionLevel() == 0 && !p.state.remember(id)
		if unsaved {
			p.unsaved[at] = append(p.unsaved[at], id)
		}
		if inTarget[id] == nil && !unsaved || inTarget[id] != nil && p.thorough {
			differing[at] = append(differing[at], id)
		}
	}
	for id, block := range inTarget {
		// A full pass also checks segments that Skerry's own clients added. A rebuild may have added one to the source, which may have
		// compacted it while no mirror ran.
		if inSource[id] == nil && (p.isCopy(block) || p.full != nil && p.toSkerry()) {
			differing[placeOf(block)] = append(differing[placeOf(block)], id)
		}
	}
	return p.reconcile(ctx, differing, inSource)
}

// reconcile runs a round, and collects the segments that the round could not copy yet. A full pass also collects the orphans.
// The parameter listed holds the blocks that a query of the source has already returned.
func (p *pass) reconcile(ctx context.Context, all suspects, listed blocks) error {
	r := &round{Mirror: p.Mirror, thorough: p.thorough, results: resultsAmong(listed), unsaved: suspects{}}
	if err := r.reconcile(ctx, all); err != nil {
		return err
	}
	for at, ids := range r.unsaved {
		p.unsaved[at] = append(p.unsaved[at], ids...)
	}
	if p.full == nil {
		return nil
	}
	for _, o := range r.orphans {
		p.full.orphans[o.id] = o
	}
	if listed == nil {
		for _, found := range r.results {
			for _, result := range found {
				p.full.unlisted[result.GetId()] = result
			}
		}
	}
	return nil
}

// flush stores the ids of the new segments in the state object, with one write, and then copies the segments.
func (p *pass) flush(ctx context.Context) error {
	segments := p.unsaved
	p.unsaved = suspects{}
	if err := p.state.saveSegments(ctx, segments); err != nil {
		return err
	}
	return p.reconcile(ctx, segments, nil)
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
	if err := m.checkSides(ctx); err != nil {
		return err
	}
	if time.Since(p.listed) > tenantsMaxAge {
		tenants, err := m.allTenants(ctx)
		if err != nil {
			return err
		}
		p.tenants, p.listed = tenants, started
	}
	from := started.Add(-min(m.Lag()+recentOverlap, recentMax))
	work := &pass{Mirror: m, unsaved: suspects{}}
	for tenants := range slices.Chunk(p.tenants, tenantsPerQuery) {
		w := window{tenants: tenants, from: from.UnixMilli(), to: started.Add(recentAhead).UnixMilli()}
		if err := work.sync(ctx, w); err != nil {
			return err
		}
	}
	if err := work.flush(ctx); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.current = started
	return nil
}
