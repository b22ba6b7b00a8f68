package raftlogv1

// TombstoneState says how far the deletion of a tombstone's objects has come. It is derived from the stored fields.
// statemachine/tombstones/DESIGN.md has the table of what each state permits.
type TombstoneState int

// These are the states, in the order in which a tombstone can pass through them.
const (
	// TombstoneUndoable is the day after a retention sweep, in which an operator may undo the removal.
	TombstoneUndoable TombstoneState = iota
	// TombstoneProvisional waits for a job. It was made without knowing all blocks, so a new block may still cancel it.
	TombstoneProvisional
	// TombstoneFinal waits for a job, and nothing cancels it.
	TombstoneFinal
	// TombstoneAssigned belongs to a job, so a worker may be deleting its objects.
	TombstoneAssigned
	// TombstoneUnconfirmed was reported as done, but covers deleted data. It runs again until its objects are seen to be gone.
	TombstoneUnconfirmed
	// TombstoneRetrying was reported as done, but is the last of its folder. It runs again too, unless a new block cancels it.
	TombstoneRetrying
)

func (s TombstoneState) String() string {
	return [...]string{"undoable", "provisional", "final", "assigned", "unconfirmed", "retrying"}[s]
}

// State returns the tombstone's state at a log time.
func (t *Tombstone) State(logTime int64) TombstoneState {
	switch {
	case t.Assigned():
		return TombstoneAssigned
	case t.Retrying():
		return TombstoneRetrying
	case t.AwaitsConfirmation():
		return TombstoneUnconfirmed
	case t.GetSince() > logTime:
		return TombstoneUndoable
	case t.Cancellable():
		return TombstoneProvisional
	}
	return TombstoneFinal
}

// CoversPartition reports whether the tombstone deletes all objects up to a partition's end, instead of naming blocks.
func (t *Tombstone) CoversPartition() bool { return len(t.GetBlocks()) == 0 }

// Cancellable reports whether a new block takes precedence: the tombstone is undoable, provisional or retrying.
func (t *Tombstone) Cancellable() bool { return t.GetYields() }

// Assigned reports whether the state is TombstoneAssigned.
func (t *Tombstone) Assigned() bool { return t.GetJob() != "" }

// AwaitsConfirmation reports whether a worker has reported the tombstone as done. It may have been assigned again.
func (t *Tombstone) AwaitsConfirmation() bool { return t.GetReports() > 0 }

// Retrying reports whether the state is TombstoneRetrying.
func (t *Tombstone) Retrying() bool { return t.AwaitsConfirmation() && t.Cancellable() }
