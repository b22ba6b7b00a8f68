// Package release runs compaction jobs as a given release of Pyroscope does. It is the only place that knows how the
// releases' workers differ.
package release

import "github.com/skerrydb/skerry/internal/harness/testworker"

// Version lists how a release's worker differs from the newest, which is the zero value.
type Version struct {
	// AsksMetastore takes the sources' metadata from GetBlockMetadata, which omits deleted services. A source without
	// an object then ends the whole job with an empty result. The newest worker reads the objects' footers, and
	// compacts the sources that it finds.
	AsksMetastore bool
	// IgnoresFilter is set if the worker does not know a job's delete filter.
	IgnoresFilter bool
	// DropsEqual keeps only one of the profiles with the same series and time.
	DropsEqual bool
	// FinishesAll makes a worker that shuts down also run the jobs that have not begun.
	FinishesAll bool
}

var (
	// V25 is Pyroscope 2.5.
	V25 = Version{}
	// V24Footers is 2.3 or 2.4 with -compaction-worker.metadata-source=object-storage.
	V24Footers = Version{IgnoresFilter: true, DropsEqual: true, FinishesAll: true}
	// V22 is 2.2, and also 2.3 or 2.4 with their defaults.
	V22 = Version{AsksMetastore: true, IgnoresFilter: true, DropsEqual: true, FinishesAll: true}
)

// Profiles merges the profiles of one service. sources has an entry for each source block with that service, and key
// returns a profile's series and time. No release drops anything from a single source.
func (v Version) Profiles[P any, K comparable](sources [][]P, key func(P) K) (kept, dropped []P) {
	seen := map[K]bool{}
	for _, source := range sources {
		for _, profile := range source {
			if v.DropsEqual && len(sources) > 1 && seen[key(profile)] {
				dropped = append(dropped, profile)
				continue
			}
			seen[key(profile)] = true
			kept = append(kept, profile)
		}
	}
	return kept, dropped
}

// Stop begins a shutdown. It removes and returns the jobs that the worker abandons without a report. The caller then
// polls without slots until the other jobs are reported.
func (v Version) Stop[S any](jobs testworker.Jobs[S], begun func(*testworker.Job[S]) bool) []*testworker.Job[S] {
	var abandoned []*testworker.Job[S]
	for name, job := range jobs {
		if !v.FinishesAll && job.Result == nil && !begun(job) {
			abandoned = append(abandoned, job)
			delete(jobs, name)
		}
	}
	return abandoned
}
