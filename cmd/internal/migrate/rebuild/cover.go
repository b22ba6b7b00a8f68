package rebuild

import (
	"iter"
	"slices"
	"sort"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// cover indexes the datasets of a shard's blocks, to find the blocks that were compacted into others.
//
// A compaction job takes consecutive blocks of one level and shard. Its result has the next level, and the result's id has the
// same timestamp as the id of the oldest source. Each dataset of the result spans the time range of that dataset in the sources.
// So a block counts as covered if, for each of its datasets, there is a block of a higher level that spans the dataset's time
// range. The id of that higher block must not be newer than the covered block's id, and at most coverMargin older.
//
// A block also looks covered if compaction skipped it but took the blocks around it. Only the profiles can tell the
// two cases apart.
type cover struct {
	spans map[datasetKey][]span
}

type datasetKey struct{ tenant, name string }

type span struct {
	made     uint64 // time in the block's id, in Unix milliseconds
	level    uint32
	from, to int64
	of       *object
	dataset  *metastorev1.Dataset
}

// newCover builds a cover from objects that have metadata, sorted oldest first.
func newCover(all []*object) cover {
	c := cover{map[datasetKey][]span{}}
	for _, o := range all {
		for _, dataset := range o.block.Datasets {
			key := datasetOf(o.block, dataset)
			c.spans[key] = append(c.spans[key], span{o.location.ID.Time(), o.block.CompactionLevel, dataset.MinTime, dataset.MaxTime, o, dataset})
		}
	}
	return c
}

// covers reports whether a block appears to have been compacted. It returns false for a block without datasets.
func (c cover) covers(o *object) bool {
	own := profileDatasets(o.block) // This skips the tenant's index dataset, which a result with a deleted service does not show.
	return len(own) > 0 && !slices.ContainsFunc(own, func(dataset *metastorev1.Dataset) bool { return !c.coversDataset(o, dataset) })
}

func (c cover) coversDataset(o *object, dataset *metastorev1.Dataset) bool {
	for range c.over(o, dataset) {
		return true
	}
	return false
}

// over takes one dataset of a block, and yields the datasets of higher-level blocks that cover it.
func (c cover) over(o *object, dataset *metastorev1.Dataset) iter.Seq[span] {
	return func(yield func(span) bool) {
		made := o.location.ID.Time()
		spans := c.spans[datasetOf(o.block, dataset)]
		// Search backwards, from the newest block that is not newer than o.
		for i := sort.Search(len(spans), func(i int) bool { return spans[i].made > made }) - 1; i >= 0; i-- {
			s := spans[i]
			if made-s.made > uint64(coverMargin/time.Millisecond) {
				return
			}
			if s.level > o.block.CompactionLevel && s.from <= dataset.MinTime && s.to >= dataset.MaxTime && !yield(s) {
				return
			}
		}
	}
}

// sourcesOf yields the datasets that seem to belong to the oldest source block of a compaction result, each with the result's matching dataset.
// That source is one level lower, its id has the same timestamp as the result's, and its datasets' time ranges lie within the result's.
func (c cover) sourcesOf(o *object) iter.Seq2[span, *metastorev1.Dataset] {
	return func(yield func(span, *metastorev1.Dataset) bool) {
		made := o.location.ID.Time()
		for _, dataset := range profileDatasets(o.block) {
			spans := c.spans[datasetOf(o.block, dataset)]
			first := sort.Search(len(spans), func(i int) bool { return spans[i].made >= made })
			for _, s := range spans[first:] {
				if s.made != made {
					break
				}
				if s.level+1 == o.block.CompactionLevel && s.from >= dataset.MinTime && s.to <= dataset.MaxTime && !yield(s, dataset) {
					return
				}
			}
		}
	}
}

// has reports whether a block has a dataset of the given tenant and service.
func (o *object) has(service datasetKey) bool {
	return slices.ContainsFunc(o.block.Datasets, func(d *metastorev1.Dataset) bool { return datasetOf(o.block, d) == service })
}

func datasetOf(block *metastorev1.BlockMeta, dataset *metastorev1.Dataset) datasetKey {
	return datasetKey{text(block, dataset.Tenant), text(block, dataset.Name)}
}

// text resolves a reference into a block's string table. It returns "" for an invalid reference.
func text(block *metastorev1.BlockMeta, reference int32) string {
	if reference < 0 || int(reference) >= len(block.StringTable) {
		return ""
	}
	return block.StringTable[reference]
}
