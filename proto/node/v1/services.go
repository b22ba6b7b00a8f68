package nodev1

// State describes the progress of the deletion in a few words.
func (d *ServiceDeletion) State() string {
	switch {
	case d.GetIncomplete():
		return "incomplete: delete it again"
	case d.GetStopped():
		return "hidden, but no space was freed"
	case d.GetPaused():
		return "hidden, but compaction is paused"
	case d.GetBlocks() > 0:
		return "hidden, rewriting"
	case d.GetTombstoned() > 0:
		return "rewritten, deleting objects"
	}
	return "done"
}
