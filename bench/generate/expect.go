package generate

import (
	"iter"
	"slices"
	"sort"

	"github.com/skerrydb/skerry/bench/internal/check"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Matching yields the blocks with indexes in [first, last) that match a query. Each block is reduced to the part that belongs in the
// response.
func (g *Generator) Matching(q *check.Query, first, last uint64) iter.Seq2[uint64, *metastorev1.BlockMeta] {
	return func(yield func(uint64, *metastorev1.BlockMeta) bool) {
		for i, block := range g.candidates(q, first, last) {
			if found := q.Select(block); found != nil && !yield(i, found) {
				return
			}
		}
	}
}

// candidates yields all blocks that may match the query, and only a few that do not.
func (g *Generator) candidates(q *check.Query, first, last uint64) iter.Seq2[uint64, *metastorev1.BlockMeta] {
	return func(yield func(uint64, *metastorev1.BlockMeta) bool) {
		tenants := g.indexes(g.names, q.Tenants)
		service, unsymbolized := slices.Index(g.services, q.Service), false
		for _, m := range q.Matchers {
			switch m.Name {
			case LabelService:
				service = slices.Index(g.services, m.Value)
			case LabelUnsymbolized:
				unsymbolized = true
			}
		}
		// Only blocks created near the query's time range can match. A block's profiles start at most lateMax before the block is
		// created, and end at most spanMax after it is created.
		span, late := spanMax, lateMax
		if g.deployment != nil {
			span, late = max(g.deployment.period, youngSpan), 0
		}
		first = max(first, g.search(q.From-span, last))
		last = min(last, g.search(q.To+late+1, last))
		for i := first; i < last; i++ {
			if g.excludes(i, tenants) {
				continue
			}
			p := g.plan(i)
			if p.min > q.To || p.max < q.From {
				continue
			}
			if slices.ContainsFunc(p.datasets, func(d planned) bool {
				return slices.Contains(tenants, d.tenant) && (service < 0 || d.service == service) && (!unsymbolized || d.unsymbolized)
			}) && !yield(i, g.block(&p)) {
				return
			}
		}
	}
}

// search returns the index of the first block created at or after the given time. If there is no such block, it returns the upper
// bound of the search, the parameter last.
func (g *Generator) search(millisecond int64, last uint64) uint64 {
	return uint64(sort.Search(int(last), func(i int) bool { return g.At(uint64(i)) >= millisecond }))
}

func (g *Generator) indexes(all, some []string) []int {
	var found []int
	for _, name := range some {
		if at := slices.Index(all, name); at >= 0 {
			found = append(found, at)
		}
	}
	return found
}

// Blocks returns the digest of the expected response to a query, given that the blocks [0, last) are stored.
func (g *Generator) Blocks(q *check.Query, last uint64) check.Digest {
	var d check.Digest
	h := check.NewHasher()
	for _, block := range g.Matching(q, 0, last) {
		d.Add(h.Block(block))
	}
	return d
}

// Labels returns the expected response to a label query, given that the blocks [0, last) are stored.
func (g *Generator) Labels(q check.Query, last uint64) *check.LabelSets {
	sets := check.NewLabelSets(q)
	for _, block := range g.candidates(&q, 0, last) {
		sets.Add(block)
	}
	return sets
}

// Bytes sums the dataset sizes in the blocks [0, last), by tenant and service. A tenant's index datasets are counted under the service
// name "". Compaction preserves these totals.
func (g *Generator) Bytes(last uint64) map[string]map[string]uint64 {
	sums := map[string]map[string]uint64{}
	put := func(tenant int, service string, size uint64) {
		of := sums[g.names[tenant]]
		if of == nil {
			of = map[string]uint64{}
			sums[g.names[tenant]] = of
		}
		of[service] += size
	}
	for i := range last {
		p := g.plan(i)
		for k, d := range p.datasets {
			put(d.tenant, g.services[d.service], d.size)
			if g.form.index && (k+1 == len(p.datasets) || p.datasets[k+1].tenant != d.tenant) {
				put(d.tenant, "", indexDatasetBytes)
			}
		}
	}
	return sums
}
