package compaction

import (
	"cmp"
	"maps"
	"slices"
)

// Separate divides a job's sources so that no part has blocks from both sides of a deletion. The oldest part is first.
//
// The result of a mixed job could be neither kept nor dropped, because a worker that reads metadata from the bucket would put both
// deleted and new data into it. The result's id would also be older than the deletion. So the block could never be added again, and
// any data that a deleted service sent after its deletion would be hidden.
//
// A window divides the older blocks further, into those before it, in it and after it.
func Separate(view View, job Job) ([][]string, error) {
	if len(job.Sources) < 2 {
		return [][]string{job.Sources}, nil
	}
	cutoffs, err := view.CutoffsOf(job.Tenant)
	if len(cutoffs) == 0 || err != nil {
		return [][]string{job.Sources}, err
	}
	classes, err := view.Classes(job.Tenant, job.Shard, job.Sources)
	if err != nil {
		return nil, err
	}
	return bySide(job.Sources, cutoffs, func(id string) (string, string) { return id, classes[id] })
}

// bySide groups blocks by the cutoff that follows their creation, and by their class. The oldest part is first.
func bySide[T any](blocks []T, cutoffs []uint64, describe func(T) (id, class string)) (parts [][]T, _ error) {
	type side struct {
		cutoff int
		class  string
	}
	sides := map[side][]T{}
	for _, block := range blocks {
		id, class := describe(block)
		created, err := creation(id)
		if err != nil {
			return nil, err
		}
		next, _ := slices.BinarySearch(cutoffs, created)
		if next == len(cutoffs) { // No window applies to the block.
			class = ""
		}
		sides[side{next, class}] = append(sides[side{next, class}], block)
	}
	compare := func(a, b side) int { return cmp.Or(a.cutoff-b.cutoff, cmp.Compare(a.class, b.class)) }
	for _, side := range slices.SortedFunc(maps.Keys(sides), compare) {
		parts = append(parts, sides[side])
	}
	return parts, nil
}
