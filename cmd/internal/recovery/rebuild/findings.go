package rebuild

// Verdict classifies an object in relation to the index.
type Verdict string

// These are the verdicts. Objects with a verdict from the first group are not added.
const (
	// Indexed objects are in the index, as they should be.
	Indexed Verdict = "indexed"
	// Compacted objects are covered by blocks of higher levels. A worker is about to delete them, or has failed to.
	Compacted Verdict = "compacted"
	// Unfinished objects are compaction results whose sources are still indexed. Their job has not completed, or another worker
	// completed it.
	Unfinished Verdict = "unfinished"
	// Repeated objects hold only profiles that are also in other indexed or missing blocks, because another job compacted the
	// same data, or clients retried their pushes.
	Repeated Verdict = "repeated"
	// Overlapping objects share some of their profiles with indexed blocks, but not all. The operator must decide about them.
	Overlapping Verdict = "overlapping"
	// Young objects are skipped, because their writers may still add them.
	Young Verdict = "young"
	// Gone objects were deleted during the run.
	Gone Verdict = "gone"
	// Tombstoned objects are due for deletion: the cluster has a tombstone for them, or has ignored the request to add them.
	Tombstoned Verdict = "tombstoned"
	// Excluded objects hold a block that an operator has removed, or only deleted data.
	Excluded Verdict = "excluded"
	// Expired objects have only data that retention has removed, or would have removed.
	Expired Verdict = "expired"
	// Abandoned objects have profiles that the previous metastore did not list. It may have deleted them.
	Abandoned Verdict = "abandoned"
	// Quarantined objects are skipped, because an earlier attempt to add them made a replica stop.
	Quarantined Verdict = "quarantined"

	// Missing objects should be indexed but are not. This verdict is final only in a dry run.
	Missing Verdict = "missing"
	// Added objects were missing, and are now indexed.
	Added Verdict = "added"

	// Damaged objects have no footer, or the footer of another block.
	Damaged Verdict = "damaged"
	// Unreadable objects exist, but the store does not return them, for example because they are archived.
	Unreadable Verdict = "unreadable"
	// Resized objects have a different size than the index records.
	Resized Verdict = "resized"
	// Refused objects were rejected by the index.
	Refused Verdict = "refused"
	// Absent blocks are indexed, but have no object in the bucket.
	Absent Verdict = "absent"
	// Doubled blocks are indexed, but all their profiles are also in other indexed blocks, so queries count them twice.
	Doubled Verdict = "doubled"
	// Superfluous objects were Compacted, Unfinished or Repeated, and are proven safe to delete.
	Superfluous Verdict = "leftover"
	// Removed blocks were Doubled, and have been removed from the index.
	Removed Verdict = "removed"

	// Replaced blocks were in a restored index, and have been replaced by their compaction results.
	Replaced Verdict = "replaced"
	// Dropped blocks were Absent, and have been removed from the index.
	Dropped Verdict = "dropped"
	// Busy blocks should be removed from the index, but could not be at this time.
	Busy Verdict = "busy"
)

// Action is what an operator should do about an object.
type Action string

// These are the actions, the least urgent first.
const (
	Nothing Action = "nothing"
	Delete  Action = "delete"
	Add     Action = "add"
	Decide  Action = "decide"
)

// Action returns what to do about the objects with a verdict.
func (v Verdict) Action() Action {
	switch v {
	case Indexed, Added, Young, Gone, Tombstoned, Excluded, Removed, Replaced, Dropped:
		return Nothing
	case Compacted, Unfinished, Repeated, Expired, Superfluous:
		return Delete
	case Missing:
		return Add
	}
	return Decide
}

// Finding is an object's name and verdict.
type Finding struct {
	Verdict Verdict `json:"verdict"`
	Object  string  `json:"object"`
	Detail  string  `json:"detail,omitempty"`
	// Unproven is set if the verdict was not confirmed by comparing profiles. Such an object is never deleted.
	Unproven bool `json:"unproven,omitempty"`
}
