package compaction

import (
	"maps"
	"slices"
)

// CutoffView is a View that also knows when tenants were deleted.
type CutoffView interface {
	// Cutoffs returns the times up to which tenants were deleted from segments, in Unix milliseconds and in ascending order.
	Cutoffs() ([]uint64, error)
}

// Separate divides a job's sources so that no part has segments from both sides of a tenant's deletion. The oldest part is first.
//
// The result of a mixed job could be neither kept nor dropped. A worker that reads metadata from the bucket copies the deleted data into
// it, beside the new data. The result's id would also be older than the deletion, so that the block could never be added again.
func Separate(view View, job Job) ([][]string, error) {
	deletions, ok := view.(CutoffView)
	if !ok || job.Tenant != "" || len(job.Sources) < 2 {
		return [][]string{job.Sources}, nil
	}
	cutoffs, err := deletions.Cutoffs()
	if len(cutoffs) == 0 || err != nil {
		return [][]string{job.Sources}, err
	}
	byCutoff := map[int][]string{}
	for _, id := range job.Sources {
		created, err := creation(id)
		if err != nil {
			return nil, err
		}
		next, _ := slices.BinarySearch(cutoffs, created)
		byCutoff[next] = append(byCutoff[next], id)
	}
	var parts [][]string
	for _, next := range slices.Sorted(maps.Keys(byCutoff)) {
		parts = append(parts, byCutoff[next])
	}
	return parts, nil
}
