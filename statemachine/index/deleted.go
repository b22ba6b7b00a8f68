package index

import (
	"math"

	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// This file hides deleted services from queries.
//
// Pyroscope asks for each block's tenant-wide index, which is a dataset without a name. It then reads the metadata in
// the object, and would find the deleted service there. So the tenant-wide indexes of a block with a deleted service
// are never returned. A query for them gets the block's remaining datasets instead, or with a hint those of the hinted
// service. Pyroscope cannot read a mix of indexes and ordinary datasets in one block, so in a segment this applies to
// all tenants of the query.

// deleted reports whether a dataset belongs to a deleted service. The dataset's references point into strings.
func (q *Query) deleted(strings []string, h *head, d *dataset) bool {
	rangeOf := func() raftlogv1.Window { return h.rangeOf(strings, d.tenant) }
	known := int(max(d.tenant, d.name)) < len(strings)
	return known && q.Services.Hiding(strings[d.tenant], strings[d.name], h.id.Time(), rangeOf) != nil
}

// rangeOf is raftlogv1.RangeOf for an entry. A block outside the index has no body here, and is never a segment.
func (h *head) rangeOf(strings []string, tenant int32) raftlogv1.Window {
	empty := func(number int32) bool { return int(number) < len(strings) && strings[number] == "" }
	all := h.Bounds
	if b, err := readBody(*h); err == nil && empty(b.tenant) {
		all = Bounds{math.MaxInt64, math.MinInt64}
		for d, more, _ := b.next(*h); more; d, more, _ = b.next(*h) {
			if d.tenant == tenant && !empty(d.name) {
				all.widen(d.Bounds)
			}
		}
	}
	return raftlogv1.Window{From: all.Min, To: all.Max}
}

// affects reports whether a block has a dataset of a deleted service. It ignores corruption, which the caller detects when it reads the datasets.
func (q *Query) affects(strings []string, h head, b body) bool {
	for d, more, _ := b.next(h); more; d, more, _ = b.next(h) {
		if q.deleted(strings, &h, &d) {
			return true
		}
	}
	return false
}

// omits reports whether the query leaves out a dataset of a block that has a deleted service.
func (q *Query) omits(strings []string, h *head, d *dataset) bool {
	return q.deleted(strings, h, d) || int(d.name) < len(strings) && strings[d.name] == ""
}
