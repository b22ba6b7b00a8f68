// Package merge simulates the effect of compaction on block metadata. Benchmarks and tests use it to complete jobs without reading or
// writing objects.
package merge

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/synthetic"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Blocks merges the sources into one block per tenant, sorted by tenant. Like a real result, each has its services in
// order, and ends with one tenant-wide index. The index gets the size of the sources' indexes, so totals are preserved.
//
// If join is set, the datasets of a service are merged and their sizes added, as a real worker does. Otherwise all
// datasets are kept, so that a test can count them.
//
// The results' IDs are derived from the sources and the token. With the token 0, a repeated job therefore has the same
// results, as in Pyroscope. With a job's token, an ID identifies the assignment that produced it.
func Blocks(
	job *metastorev1.CompactionJob, token uint64, sources []*metastorev1.BlockMeta, join bool,
) (made []*metastorev1.BlockMeta) {
	byTenant, indexBytes := map[string]*merging{}, map[string]uint64{}
	for _, source := range sources {
		for _, d := range source.Datasets {
			tenant := source.StringAt(d.Tenant)
			if IsIndex(d) {
				indexBytes[tenant] += d.Size
				continue
			}
			m := byTenant[tenant]
			if m == nil {
				m = &merging{refs: map[string]int32{}, named: map[int32]*joined{}, BlockMeta: &metastorev1.BlockMeta{
					FormatVersion: 1, Id: resultID(sources, tenant, token), Shard: job.Shard,
					CompactionLevel: job.CompactionLevel + 1, MinTime: d.MinTime, MaxTime: d.MaxTime,
				}}
				m.ref("")
				m.Tenant = m.ref(tenant)
				byTenant[tenant] = m
			}
			m.put(source, d, join)
		}
	}
	for _, tenant := range slices.Sorted(maps.Keys(byTenant)) {
		made = append(made, byTenant[tenant].finish(indexBytes[tenant]))
	}
	return made
}

// IsIndex reports whether a dataset is a tenant-wide index, which has no profiles.
func IsIndex(d *metastorev1.Dataset) bool { return d.Format == indexFormat }

const indexFormat = 1

// resultID returns a ULID with the timestamp of the first source.
func resultID(sources []*metastorev1.BlockMeta, tenant string, token uint64) string {
	id, _ := ulid.ParseStrict(sources[0].Id) // Validation is left to the server.
	seed := fmt.Append(nil, token, " ", tenant)
	for _, source := range sources {
		seed = append(seed, source.Id...)
	}
	binary.BigEndian.PutUint64(id[6:], xxhash.Sum64(seed))
	return synthetic.Mark(id).String()
}

// merging is a result block under construction.
type merging struct {
	*metastorev1.BlockMeta
	refs map[string]int32
	// named holds the block's datasets by the string reference of their name.
	named map[int32]*joined
}

// joined is a result dataset, with the label sets that it has so far.
type joined struct {
	*metastorev1.Dataset
	sets [][]int32
}

func (m *merging) ref(text string) int32 {
	ref, known := m.refs[text]
	if !known {
		ref = int32(len(m.StringTable))
		m.refs[text] = ref
		m.StringTable = append(m.StringTable, text)
	}
	return ref
}

func (m *merging) put(source *metastorev1.BlockMeta, from *metastorev1.Dataset, join bool) {
	m.MinTime, m.MaxTime = min(m.MinTime, from.MinTime), max(m.MaxTime, from.MaxTime)
	name := m.ref(source.StringAt(from.Name))
	to := m.named[name]
	if to == nil || !join {
		to = &joined{Dataset: &metastorev1.Dataset{
			Tenant: m.Tenant, Name: name, MinTime: from.MinTime, MaxTime: from.MaxTime,
		}}
		m.named[name] = to
		m.Datasets = append(m.Datasets, to.Dataset)
	}
	to.MinTime, to.MaxTime = min(to.MinTime, from.MinTime), max(to.MaxTime, from.MaxTime)
	to.Size += from.Size
	for rest := from.Labels; len(rest) > 0; {
		size := 1 + 2*int(rest[0])
		set := []int32{rest[0]}
		for _, old := range rest[1:size] {
			set = append(set, m.ref(source.StringAt(old)))
		}
		rest = rest[size:]
		if !slices.ContainsFunc(to.sets, func(known []int32) bool { return slices.Equal(known, set) }) {
			to.sets = append(to.sets, set)
			to.Labels = append(to.Labels, set...)
		}
	}
}

// finish sorts the datasets, appends the index, and lays them out.
func (m *merging) finish(indexBytes uint64) *metastorev1.BlockMeta {
	slices.SortStableFunc(m.Datasets, func(a, b *metastorev1.Dataset) int {
		return cmp.Compare(m.StringAt(a.Name), m.StringAt(b.Name))
	})
	m.Datasets = append(m.Datasets, &metastorev1.Dataset{
		Format: indexFormat, Tenant: m.Tenant, MinTime: m.MinTime, MaxTime: m.MaxTime, Size: indexBytes,
		Labels: []int32{1, m.ref("__tenant_dataset__"), m.ref("dataset_tsdb_index")},
	})
	for _, d := range m.Datasets {
		d.TableOfContents = []uint64{m.Size}
		m.Size += d.Size
	}
	return m.BlockMeta
}
