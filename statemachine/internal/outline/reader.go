package outline

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/prometheus/model/labels"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/heads"
	"github.com/skerrydb/skerry/statemachine/internal/points"
	"github.com/skerrydb/skerry/statemachine/internal/turn"
	"github.com/skerrydb/skerry/statemachine/outbox"
)

// State is a snapshot in which no range moves, and the spans of it that a query reads.
type State struct {
	Applied uint64
	Index   index.Reader
	Heads   heads.View
	Outbox  outbox.View
	Spans   []*clusterv1.RangeRef
}

// Reader reads a tenant's outline for one query.
type Reader struct {
	State
	ctx     context.Context
	in      points.Set
	set     *Set
	outline *outline
	layers  []layerView
	steps   turn.Counter
}

// layerView is a layer, with bounds that include its data in the reader's state.
type layerView struct {
	layerKey
	layer *layer
	cover index.Bounds
}

// stepsPerCheck is the number of reads from the store between two checks of the context.
const stepsPerCheck = 32

func (r *Reader) step(err error) error { return r.steps.Step(r.ctx, stepsPerCheck, err) }

// Open returns a reader of a tenant's outline, or nil if there is none for this state.
func (s *Set) Open(ctx context.Context, tenant string, state State) (*Reader, error) {
	s.mu.Lock()
	o := s.outlines[tenant]
	if o == nil || o.layers == nil || o.listing || state.Applied < o.from {
		s.mu.Unlock()
		return nil, nil
	}
	listed := o.listed
	o.listing = !listed
	s.mu.Unlock()
	r := &Reader{State: state, ctx: ctx, in: points.Of(state.Spans), set: s, outline: o}
	if !listed {
		err := r.list()
		s.mu.Lock()
		o.listing = false
		o.listed = err == nil
		s.mu.Unlock()
		if err != nil {
			return nil, err
		}
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	if o.layers == nil {
		return nil, nil
	}
	for key, l := range o.layers {
		view := layerView{key, l, l.cover}
		if l.changed > r.Applied {
			view.cover = always
		}
		if r.in.MayHold(key.keyspace, tenant) {
			r.layers = append(r.layers, view)
		}
	}
	return r, nil
}

// list gives each part of the tenant's data a slot.
func (r *Reader) list() error {
	tenant := r.outline.tenant
	add := func(key layerKey, shard uint32, bounds index.Bounds) error {
		r.set.mu.Lock()
		if l := r.set.insert(r.outline, key, shard); l != nil {
			l.cover = union(l.cover, bounds)
		}
		r.set.mu.Unlock()
		return r.step(nil)
	}
	all := points.Of([]*clusterv1.RangeRef{{Keyspace: ofTenants}, {Keyspace: ofStreams}})
	for mark, err := range r.Outbox.ProgressAt(all, tenant) {
		if err := cmp.Or(err, add(layerKey{kind: pair, keyspace: ofStreams}, mark.Stream, always)); err != nil {
			return err
		}
	}
	for head, err := range r.Heads.Of(all, tenant) {
		if err == nil {
			err = add(layerKey{kind: pair, keyspace: ofTenants}, head.Shard, always)
		}
		if err != nil {
			return err
		}
	}
	indexed := func(key index.ShardKey, bounds index.Bounds) error { return add(layerOf(key), key.Shard, bounds) }
	return cmp.Or(r.Index.EachOwned(ofTenants, tenant, indexed), r.Index.EachOwned(ofStreams, tenant, indexed))
}

// each calls fn for each part of a layer that lies in the reader's spans. It reads the summaries that are missing or too
// new, and the label values of the parts for which needsValues is true.
func (r *Reader) each(view layerView, needsValues func(*summary) bool, fn func(shard uint32, s *summary)) (err error) {
	r.set.mu.RLock()
	slots := slices.Clone(view.layer.slots)
	r.set.mu.RUnlock()
	cover := never
	for _, at := range slots {
		s := at.summary
		if s == nil || at.changed > r.Applied {
			s, err = r.summarize(view.layerKey, at.shard)
		}
		if err == nil && s.values == nil && needsValues(s) {
			s, err = r.withValues(view.layerKey, at.shard, *s)
		}
		if err != nil || s != at.summary {
			if err := r.step(err); err != nil {
				return err
			}
			r.store(view.layer, at.shard, s)
		}
		if s.Found {
			cover = union(cover, s.Bounds)
		}
		if r.in.Has(view.keyspace, s.point) {
			fn(at.shard, s)
		}
	}
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	if view.layer.changed <= r.Applied && r.outline.layers != nil {
		view.layer.cover = cover
	}
	return nil
}

// store keeps a summary for later queries, unless its part has changed since the reader's state.
func (r *Reader) store(l *layer, shard uint32, s *summary) {
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	i, _ := l.find(shard)
	if l.slots[i].changed <= r.Applied && r.outline.layers != nil {
		r.set.fill(r.outline, &l.slots[i], s)
	}
}

// Parts lists the parts of a tenant's data that a query must search, and the watermarks of all parts.
type Parts struct {
	Marks     *nodev1.Watermarks
	Shards    []index.ShardKey
	Unindexed []*heads.Head
	// Waiting holds the watermarks of the streams whose transfers must be searched.
	Waiting []*nodev1.IssuedWatermark
}

func addMark(marks *nodev1.Watermarks, s *summary) {
	if s.issued != nil {
		marks.Issued = append(marks.Issued, s.issued)
	}
	if s.accepted != nil {
		marks.Accepted = append(marks.Accepted, s.accepted)
	}
}

// Select returns the parts that overlap a time range and have the values of all = matchers. If a service is given,
// it leaves out the parts that lack it.
func (r *Reader) Select(time index.Bounds, matchers []*labels.Matcher, service string) (Parts, error) {
	var values []uint32
	for _, m := range matchers {
		if m.Type == labels.MatchEqual && m.Value != "" {
			values = append(values, checksum(m.Value))
		}
	}
	hinted, anyService := checksum(service), checksum(index.AnyService)
	needsValues := func(s *summary) bool { return len(values) > 0 && s.overlaps(time) }
	parts := Parts{Marks: &nodev1.Watermarks{}, Shards: []index.ShardKey{}}
	var unindexed []uint32
	for _, view := range r.layers {
		if view.kind != pair && !overlap(view.cover, time) {
			continue
		}
		err := r.each(view, needsValues, func(shard uint32, s *summary) {
			addMark(parts.Marks, s)
			switch {
			case !s.overlaps(time) || !s.hasAll(values):
			case service != "" && !s.has(hinted) && !s.has(anyService):
			case view.kind != pair:
				parts.Shards = append(parts.Shards, shardKey(view.layerKey, r.outline.tenant, shard))
			case s.issued != nil:
				parts.Waiting = append(parts.Waiting, s.issued)
			default:
				unindexed = append(unindexed, shard)
			}
		})
		if err != nil {
			return parts, err
		}
	}
	slices.SortFunc(parts.Shards, index.ShardKey.Compare)
	for _, shard := range unindexed {
		head, err := r.Heads.Get(heads.Pair{Tenant: r.outline.tenant, Shard: shard})
		if err != nil {
			return parts, err
		}
		parts.Unindexed = append(parts.Unindexed, head)
	}
	return parts, nil
}

// Stats returns the time range of the tenant's data, and the watermarks.
func (r *Reader) Stats() (*metastorev1.TenantStats, *nodev1.Watermarks, error) {
	marks := &nodev1.Watermarks{}
	total := summary{Share: index.Share{Bounds: never}}
	// The oldest and the newest layers take turns, so that the range soon includes all the others.
	slices.SortFunc(r.layers, func(a, b layerView) int { return cmp.Compare(a.partition, b.partition) })
	for i := range r.layers {
		view := r.layers[i/2]
		if i%2 == 1 {
			view = r.layers[len(r.layers)-1-i/2]
		}
		if view.kind != pair && total.Found && union(total.Bounds, view.cover) == total.Bounds {
			continue
		}
		err := r.each(view, func(*summary) bool { return false }, func(_ uint32, s *summary) {
			addMark(marks, s)
			if s.Found {
				total.widen(s.Min, s.Max)
			}
		})
		if err != nil {
			return nil, nil, err
		}
	}
	if !total.Found {
		return &metastorev1.TenantStats{}, marks, nil
	}
	return &metastorev1.TenantStats{DataIngested: true, OldestProfileTime: total.Min, NewestProfileTime: total.Max}, marks, nil
}
