package index

import (
	"fmt"
	"maps"
	"slices"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/kv"
)

// A segment shard has one row per tenant, with the time bounds of all datasets that the tenant ever had in the shard. Nearly every
// new block widens these bounds, so the rows are written ("settled") only once per 64 blocks. Record.Settled counts the blocks
// that the rows cover. Readers compute the bounds of the newer, unsettled blocks from those blocks' entries. The rows are also
// written before an unsettled block is removed, and before a tenant's data is hidden.

// tenantBounds are the bounds of the datasets of a tenant.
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

// widen extends a tenant's bounds in memory. If they grew, it marks the tenant's bounds row and timeline row for an update.
func (s *openShard) widen(tenant string, bounds Bounds) error {
	before, known, err := s.boundsOf(tenant)
	if err != nil {
		return err
	}
	if known {
		bounds.widen(before)
	}
	s.writing.tenants[tenant] = bounds
	if known && bounds == before {
		return nil
	}
	if _, noted := s.moved[tenant]; !noted {
		s.moved[tenant] = nil
		s.order = append(s.order, tenant)
		if known {
			at := placeOf(before, s.live)
			s.moved[tenant] = &at
		}
	}
	s.writing.unsettled[tenant] = struct{}{}
	return nil
}

// boundsOf returns a tenant's bounds over all blocks, including the unsettled ones.
func (s *openShard) boundsOf(tenant string) (Bounds, bool, error) {
	bounds, known := s.writing.tenants[tenant]
	if known || s.writing.allTenants {
		return bounds, known, nil
	}
	stored := s.bucket.Get(tenantKey(tenant))
	if stored == nil {
		return Bounds{}, false, nil
	}
	bounds, err := decodeBounds(stored)
	return bounds, true, err
}

// settle writes the tenants' time bounds that have changed in memory to their rows.
func (s *openShard) settle() error {
	if s.record.Settled == s.record.Next {
		return nil
	}
	for _, tenant := range slices.Sorted(maps.Keys(s.writing.unsettled)) {
		if err := s.bucket.Put(tenantKey(tenant), s.writing.tenants[tenant].append(nil)); err != nil {
			return err
		}
	}
	clear(s.writing.unsettled)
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
		if before, known, err := s.boundsOf(p.tenant); err != nil {
			return err
		} else if known {
			p.widen(before)
		}
		s.writing.tenants[p.tenant] = p.Bounds
		s.writing.unsettled[p.tenant] = struct{}{}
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
	cursor := shard.Cursor()
	for k, v := cursor.Seek(numberedKey(tagBlock, record.Settled)); len(k) > 0 && k[0] == tagBlock; k, v = cursor.Next() {
		h, err := readHead(v)
		if err != nil {
			return nil, err
		}
		b, err := readBody(h)
		if err != nil {
			return nil, err
		}
		for {
			d, more, err := b.next(h)
			if err != nil {
				return nil, err
			}
			if !more {
				break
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
