package index

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// A segment shard has one row per tenant, with the time bounds of all datasets that the tenant ever had in the shard. Nearly every
// new block widens these bounds, so the rows are written ("settled") only once per 64 blocks. Record.Settled counts the blocks
// that the rows cover. Readers compute the bounds of the newer, unsettled blocks from those blocks' entries. The rows are also
// written before an unsettled block is removed, and before a tenant's data is hidden.

// tenantBounds is the time range of one tenant's datasets.
type tenantBounds struct {
	tenant string
	Bounds
}

// boundsIn returns the time bounds of each tenant's datasets in a new segment. The bounds are needed so that a tenant is listed as
// soon as its first profile arrives. Hidden datasets are ignored, and the return value anyHidden is true if the segment has any.
func (s *openShard) boundsIn(block *metastorev1.BlockMeta, createdAt uint64) (found []tenantBounds, anyHidden bool) {
	if !s.key.Segments() {
		return nil, false
	}
	// For each string of the block that names a tenant, this holds the tenant's index in found, plus one.
	at := make([]int32, len(block.GetStringTable()))
	found = make([]tenantBounds, 0, len(block.GetDatasets()))
	for _, dataset := range block.GetDatasets() {
		tenant := block.StringAt(dataset.GetTenant())
		if tenant == "" {
			continue
		}
		if until, hidden := s.hidden[tenant]; hidden && createdAt <= until {
			anyHidden = true
			continue
		}
		bounds := Bounds{dataset.GetMinTime(), dataset.GetMaxTime()}
		if i := at[dataset.GetTenant()]; i > 0 {
			found[i-1].widen(bounds)
			continue
		}
		found = append(found, tenantBounds{tenant, bounds})
		at[dataset.GetTenant()] = int32(len(found))
	}
	return found, anyHidden
}

// shardTenant is what a segment shard's writer keeps in memory about one tenant.
type shardTenant struct {
	// The bounds cover all blocks, including the newest ones, which the stored bounds do not cover yet.
	tenantBounds
	// unsettled is true while the tenant's bounds row is out of date.
	unsettled bool
	// moved is true if the bounds have changed in this transaction. Only then do the next two fields matter. They say whether the
	// tenant had a timeline row before the transaction, and where.
	moved  bool
	listed bool
	from   place
}

// movedTenant returns a tenant's state if its bounds have changed in this transaction, and nil otherwise.
func (s *openShard) movedTenant(name string) *shardTenant {
	if len(s.moved) == 0 {
		return nil // s.writing is nil if the shard was opened only for its record
	}
	if t := s.writing.tenants[name]; t != nil && t.moved {
		return t
	}
	return nil
}

// formerPlace returns where the tenant's timeline row was before this transaction changed its bounds, or nil if there was no row.
func (t *shardTenant) formerPlace() *place {
	if !t.listed {
		return nil
	}
	return &t.from
}

// widen extends a tenant's bounds in memory. If they grew, it marks the tenant's bounds row and timeline row for an update.
func (s *openShard) widen(tenant string, bounds Bounds) error {
	t, known, err := s.tenant(tenant)
	if err != nil {
		return err
	}
	if known {
		bounds.widen(t.Bounds)
		if bounds == t.Bounds {
			return nil
		}
	}
	if !t.moved {
		t.moved, t.listed = true, known
		if known {
			t.from = placeOf(t.Bounds, s.live)
		}
		s.moved = append(s.moved, t)
	}
	s.writing.setBounds(t, bounds)
	return nil
}

// setBounds changes a tenant's bounds in memory, and marks its bounds row for an update.
func (w *writing) setBounds(t *shardTenant, bounds Bounds) {
	t.Bounds = bounds
	if !t.unsettled {
		t.unsettled = true
		w.unsettled = append(w.unsettled, t)
	}
}

// tenant returns the writer's state of a tenant, and loads it if needed. If the tenant is new to the shard, known is false, and the
// caller must set the bounds.
func (s *openShard) tenant(name string) (t *shardTenant, known bool, err error) {
	if t = s.writing.tenants[name]; t != nil {
		return t, true, nil
	}
	t = &shardTenant{tenantBounds: tenantBounds{tenant: name}}
	if !s.writing.allTenants {
		if stored := s.bucket.Get(tenantKey(name)); stored != nil {
			if t.Bounds, err = decodeBounds(stored); err != nil {
				return nil, false, err
			}
			known = true
		}
	}
	s.writing.tenants[name] = t
	return t, known, nil
}

// settle writes the tenants' time bounds that have changed in memory to their rows.
func (s *openShard) settle() error {
	if s.record.Settled == s.record.Next {
		return nil
	}
	slices.SortFunc(s.writing.unsettled, func(a, b *shardTenant) int { return strings.Compare(a.tenant, b.tenant) })
	var row []byte
	for _, t := range s.writing.unsettled {
		row, t.unsettled = t.append(row[:0]), false
		if err := s.bucket.Put(tenantKey(t.tenant), row); err != nil {
			return err
		}
	}
	s.writing.unsettled = nil
	s.record.Settled, s.dirty = s.record.Next, true
	return nil
}

// loadUnsettled recomputes the tenants' time bounds that were not written yet, by reading the blocks that the stored bounds do not
// cover.
func (s *openShard) loadUnsettled() error {
	pending, err := unsettled(s.bucket, s.dictionary.terms(s.record), s.record)
	if err != nil {
		return err
	}
	for _, p := range pending {
		t, known, err := s.tenant(p.tenant)
		if err != nil {
			return err
		}
		if known {
			p.widen(t.Bounds)
		}
		s.writing.setBounds(t, p.Bounds)
	}
	return nil
}

// unsettled reads the newest blocks, which the stored per-tenant time bounds do not cover yet. It returns each tenant's bounds in
// those blocks, in the order in which the tenants first occur.
func unsettled(shard *kv.Bucket, t terms, record Record) ([]tenantBounds, error) {
	if record.Settled == record.Next {
		return nil, nil
	}
	var found []tenantBounds
	at := map[int32]int{}
	cursor := shard.LendingCursor()
	defer cursor.Release()
	for k, v := cursor.Seek(numberedKey(tagBlock, record.Settled)); len(k) > 0 && k[0] == tagBlock; k, v = cursor.Next() {
		h, b, err := readEntry(v)
		if err != nil {
			return nil, err
		}
		for len(b.datasets.rest) > 0 {
			d, _, err := b.next(h)
			if err != nil {
				return nil, err
			}
			i, seen := at[d.tenant]
			switch {
			case seen:
				found[i].widen(d.Bounds)
			case int(d.tenant) >= len(t.strings):
				return nil, fmt.Errorf("%w %s: string number %d is out of range (%d strings)", errEntry, h.id, d.tenant, len(t.strings))
			case d.tenant != 0:
				at[d.tenant] = len(found)
				found = append(found, tenantBounds{t.strings[d.tenant], d.Bounds})
			}
		}
	}
	return found, nil
}

// settledTenants returns the stored time bounds of the shard's tenants, sorted by name. The result is complete only if the stored
// bounds cover all blocks (see openShard.settle).
func settledTenants(shard *kv.Bucket) ([]tenantBounds, error) {
	var found []tenantBounds
	cursor := shard.Cursor()
	for k, v := cursor.Seek([]byte{tagTenant}); len(k) > 0 && k[0] == tagTenant; k, v = cursor.Next() {
		bounds, err := decodeBounds(v)
		if err != nil {
			return nil, err
		}
		found = append(found, tenantBounds{string(k[1:]), bounds})
	}
	return found, nil
}

// allTenants returns the bounds of all tenants in a segment shard, sorted by name.
func allTenants(shard *kv.Bucket, t terms, record Record) ([]tenantBounds, error) {
	all, err := settledTenants(shard)
	if err != nil {
		return nil, err
	}
	pending, err := unsettled(shard, t, record)
	if len(pending) == 0 {
		return all, err
	}
	byName := make(map[string]Bounds, len(all)+len(pending))
	for _, one := range append(all, pending...) {
		if before, known := byName[one.tenant]; known {
			one.widen(before)
		}
		byName[one.tenant] = one.Bounds
	}
	all = all[:0]
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		all = append(all, tenantBounds{name, byName[name]})
	}
	return all, nil
}
