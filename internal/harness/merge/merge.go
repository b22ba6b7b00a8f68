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
// datasets are kept, so that a test can count them. For the token, see ResultID.
func Blocks(
	job *metastorev1.CompactionJob, token uint64, sources []*metastorev1.BlockMeta, join bool,
) (made []*metastorev1.BlockMeta) {
	byTenant, indexBytes := map[string]*merging{}, map[string]uint64{}
	for _, source := range sources {
		for _, d := range source.GetDatasets() {
			tenant := source.StringAt(d.GetTenant())
			if IsIndex(d) {
				indexBytes[tenant] += d.GetSize()
				continue
			}
			m := byTenant[tenant]
			if m == nil {
				m = newMerging(job, ResultID(sources, tenant, token), tenant)
				m.block.MinTime, m.block.MaxTime = d.GetMinTime(), d.GetMaxTime()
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
func IsIndex(d *metastorev1.Dataset) bool { return d.GetFormat() == indexFormat }

const indexFormat = 1

// merging is a result block under construction.
type merging struct {
	block *metastorev1.BlockMeta
	refs  map[string]int32
	// named holds the block's datasets by the string reference of their name.
	named map[int32]*joined
}

// joined is a result dataset, with the label sets that it has so far.
type joined struct {
	*metastorev1.Dataset
	sets [][]int32
}

func newMerging(job *metastorev1.CompactionJob, id, tenant string) *merging {
	m := &merging{refs: map[string]int32{}, named: map[int32]*joined{}}
	m.block = &metastorev1.BlockMeta{
		FormatVersion: 1, Id: id, Shard: job.GetShard(), CompactionLevel: job.GetCompactionLevel() + 1,
	}
	m.ref("")
	m.block.Tenant = m.ref(tenant)
	return m
}

// ResultID returns the ID of a tenant's result. It has the timestamp of the first source, and is derived from all
// sources. With the token 0, a repeated job therefore has the same results, as in Pyroscope. With a job's token, the ID
// identifies the assignment that produced it. sources must not be empty.
func ResultID(sources []*metastorev1.BlockMeta, tenant string, token uint64) string {
	id, err := ulid.ParseStrict(sources[0].GetId())
	if err != nil {
		id = ulid.ULID{} // use timestamp 0, and leave validation to the server
	}
	seed := fmt.Append(nil, token, " ", tenant)
	for _, source := range sources {
		seed = append(seed, source.GetId()...)
	}
	binary.BigEndian.PutUint64(id[6:], xxhash.Sum64(seed))
	return synthetic.Mark(id).String()
}

// finish sorts the datasets, appends the index, and lays them out.
func (m *merging) finish(indexBytes uint64) *metastorev1.BlockMeta {
	b := m.block
	slices.SortStableFunc(b.Datasets, func(x, y *metastorev1.Dataset) int {
		return cmp.Compare(b.StringAt(x.Name), b.StringAt(y.Name))
	})
	b.Datasets = append(b.Datasets, &metastorev1.Dataset{
		Format: indexFormat, Tenant: b.Tenant, MinTime: b.MinTime, MaxTime: b.MaxTime, Size: indexBytes,
		Labels: []int32{1, m.ref("__tenant_dataset__"), m.ref("dataset_tsdb_index")},
	})
	for _, d := range b.Datasets {
		d.TableOfContents = []uint64{b.Size}
		b.Size += d.Size
	}
	return b
}

func (m *merging) ref(text string) int32 {
	ref, known := m.refs[text]
	if !known {
		ref = int32(len(m.block.StringTable))
		m.refs[text] = ref
		m.block.StringTable = append(m.block.StringTable, text)
	}
	return ref
}

func (m *merging) put(source *metastorev1.BlockMeta, from *metastorev1.Dataset, join bool) {
	b := m.block
	b.MinTime, b.MaxTime = min(b.MinTime, from.GetMinTime()), max(b.MaxTime, from.GetMaxTime())
	name := m.ref(source.StringAt(from.GetName()))
	to := m.named[name]
	if to == nil || !join {
		to = &joined{Dataset: &metastorev1.Dataset{
			Tenant: b.Tenant, Name: name, MinTime: from.GetMinTime(), MaxTime: from.GetMaxTime(),
		}}
		m.named[name] = to
		b.Datasets = append(b.Datasets, to.Dataset)
	}
	to.MinTime, to.MaxTime = min(to.MinTime, from.GetMinTime()), max(to.MaxTime, from.GetMaxTime())
	to.Size += from.GetSize()
	for rest := from.GetLabels(); len(rest) > 0; {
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
