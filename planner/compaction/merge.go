package compaction

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// These are the bounds of merging. "Merging" in ../DESIGN.md gives the reasons.
const (
	// MergeLevel is the level of the sources. A result has the next level, so no data is merged twice.
	MergeLevel = 3
	// MergeSourcesMin is the smallest number of blocks that is worth a job.
	MergeSourcesMin = 3
	// A partition is merged MergeAfter after its end. Until MergeLatest, it waits for its blocks of lower levels.
	MergeAfter  = 15 * time.Minute
	MergeLatest = 4 * time.Hour

	mergeSourcesMax   = 32
	mergeDatasetBytes = 1 << 20
	mergeJobBytes     = 128 << 20
	mergeSpanMax      = 12 * time.Hour
	mergeLifeMin      = 24 * time.Hour
)

// Partition holds the blocks of one tenant and shard whose ids lie in the same six hours.
type Partition struct {
	Tenant string
	Shard  uint32
	End    planner.Time
	// Retention is the tenant's retention period, or 0 if its data never expires.
	Retention time.Duration
	// Cutoffs are the times up to which services of the tenant were deleted; see CutoffView.
	Cutoffs []uint64
	Blocks  []Finished
	// JobBytes, if not 0, lowers the limit on the total size of a job's sources.
	JobBytes uint64
}

// Finished describes a block that may be merged.
type Finished struct {
	ID    string
	Level uint32
	// MinTime and MaxTime bound the block's data, in Unix milliseconds.
	MinTime, MaxTime int64
	// Bytes is the size of the object. ProfileBytes is the largest table of profiles in any of its datasets, and
	// SymbolBytes the largest rest of a dataset.
	Bytes, ProfileBytes, SymbolBytes uint64
}

// Merge is a job that merges finished blocks.
type Merge struct {
	Job
	// Bytes is the total size of the sources.
	Bytes uint64
}

// Merges returns the jobs that are worth running for a partition. Each takes blocks that are neighbours in time.
func Merges(p Partition, now planner.Time) ([]Merge, error) {
	if !p.due(now) {
		return nil, nil
	}
	// As in all jobs, no cutoff may fall between the sources; see Separate.
	between := make([][]Finished, len(p.Cutoffs)+1)
	for _, b := range p.Blocks {
		created, err := creation(b.ID)
		if err != nil {
			return nil, err
		}
		// The bounds cannot be kept for a block that does not state its sizes.
		if b.Level == MergeLevel && b.Bytes > 0 && max(b.ProfileBytes, b.SymbolBytes) > 0 {
			next, _ := slices.BinarySearch(p.Cutoffs, created)
			between[next] = append(between[next], b)
		}
	}
	var merges []Merge
	for _, blocks := range between {
		slices.SortFunc(blocks, func(a, b Finished) int {
			return cmp.Or(cmp.Compare(a.MinTime, b.MinTime), cmp.Compare(a.ID, b.ID))
		})
		for len(blocks) > 0 {
			n := fitting(blocks, min(cmp.Or(p.JobBytes, mergeJobBytes), mergeJobBytes))
			// Jobs of equal size leave no remainder that is too small to merge.
			if jobs := (len(blocks) + n - 1) / n; len(blocks) >= jobs*MergeSourcesMin {
				n = (len(blocks) + jobs - 1) / jobs
			}
			if n < MergeSourcesMin {
				blocks = blocks[1:]
				continue
			}
			merges = append(merges, p.merge(blocks[:n]))
			blocks = blocks[n:]
		}
	}
	return merges, nil
}

// due reports whether the partition has gone quiet, and is not about to expire.
func (p Partition) due(now planner.Time) bool {
	age := now.Sub(p.End)
	if age < MergeAfter || p.Retention > 0 && p.Retention-age < mergeLifeMin {
		return false
	}
	return age >= MergeLatest || !slices.ContainsFunc(p.Blocks, func(b Finished) bool { return b.Level < MergeLevel })
}

// fitting returns how many of the first blocks fit into one job, and at least 1. Sizes and times come from clients, so
// the comparisons avoid overflows.
func fitting(blocks []Finished, bytesMax uint64) int {
	var bytes, profiles, symbols float64
	for n, b := range blocks {
		bytes += float64(b.Bytes)
		profiles += float64(b.ProfileBytes)
		symbols = max(symbols, float64(b.SymbolBytes))
		// Blocks share most of their symbols. In measurements, those of a result grew by less than this cube root.
		dataset := profiles + symbols*math.Cbrt(float64(n+1))
		tooLarge := bytes > float64(bytesMax) || dataset > mergeDatasetBytes
		tooLong := uint64(b.MaxTime-blocks[0].MinTime) > uint64(mergeSpanMax.Milliseconds())
		if n == mergeSourcesMax || tooLarge || tooLong {
			return max(1, n)
		}
	}
	return len(blocks)
}

func (p Partition) merge(blocks []Finished) Merge {
	m := Merge{Job: Job{Tenant: p.Tenant, Shard: p.Shard, Level: MergeLevel}}
	for _, b := range blocks {
		m.Sources = append(m.Sources, b.ID)
		m.Bytes += b.Bytes
	}
	slices.Sort(m.Sources)
	m.Name = metastorev1.JobName(m.Sources, p.Tenant, p.Shard, MergeLevel)
	return m
}
