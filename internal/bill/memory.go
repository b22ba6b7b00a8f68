package bill

import "math"

// This file estimates how much memory a compaction-worker needs for a job. The worker loads all small sources, and then
// opens one service at a time in all of them. Real jobs took 0.4 to 1.8 times the estimate.

const (
	// JobMemory bounds the estimate for a job with more segments than Pyroscope's. Pyroscope's chart gives a worker
	// 2 GiB, and a slot for each core of the machine, so this is a slot's share on a machine with 16 cores.
	JobMemory = 128 << 20
	// MergeMemory bounds the estimate for a merge. A router leaves one slot free for each merge, so it has two shares.
	MergeMemory = 2 * JobMemory

	// BacklogSegments and BacklogBlocks are the most sources that a job of level 0 or 1 takes from a backlog, however
	// light they are. A group applies a job's result in one piece, for which its writes wait.
	BacklogSegments, BacklogBlocks = 240, 32

	baseMemory = 20 << 20
	// A worker reads larger sources from its disk.
	loadedBytesMax = 8 << 20
	// The estimate for a service is the least certain part, so it gets only a quarter of JobMemory.
	serviceMemoryMax = JobMemory / 4

	// Compaction stores a service's symbols once, but its samples add up. A job of level 2 has the samples that a hundred
	// jobs of segments had for one tenant, and they must fit beside a service's symbols.
	tenantSamplesMax = (JobMemory - baseMemory - serviceMemoryMax) / 3 / 100
	// emptyTableBytes is a little less than the size of a table of profiles without samples.
	emptyTableBytes = 4600
)

// Memory returns the estimate for a job, given the sums of SourceMemory and of its heaviest service's ServiceMemory.
func Memory(sources, heaviestService float64) float64 { return baseMemory + sources + heaviestService }

// SourceMemory returns the memory for one source, given the size of its object.
func SourceMemory(bytes uint64) float64 { return 3 * float64(min(bytes, loadedBytesMax)) }

// ServiceMemory returns the memory for one service in one source, given the size of its series and symbols.
func ServiceMemory(symbolBytes uint64) float64 { return 512<<10 + 20*float64(symbolBytes) }

// SampleBytes returns the part of a table of profiles that compaction does not shrink.
func SampleBytes(profileBytes uint64) float64 { return max(0, float64(profileBytes)-emptyTableBytes) }

// Weight describes some segments of one shard, for example those of a job, or those of one second.
type Weight struct {
	// Sources is the sum of the segments' SourceMemory.
	Sources float64
	// Service is the highest sum of ServiceMemory for any service, and Tenant that of SampleBytes for any tenant.
	Service, Tenant float64
}

// Room returns how many times these segments fit into a job that is larger than Pyroscope's.
func (w Weight) Room() float64 {
	used := max((w.Sources+w.Service)/(JobMemory-baseMemory), w.Service/serviceMemoryMax, w.Tenant/tenantSamplesMax)
	if used == 0 {
		return math.Inf(1)
	}
	return 1 / used
}
