package nodev1

import (
	fmt "fmt"
	"math"
	"time"
)

// State describes the progress of the deletion in a few words.
func (d *ServiceDeletion) State() string {
	switch {
	case d.GetIncomplete():
		return "incomplete"
	case d.GetStopped():
		return "hidden, but no space was freed"
	case d.GetPaused():
		return "hidden, but compaction is paused"
	case d.GetBlocks() > 0:
		return "hidden, rewriting"
	case d.GetTombstoned() > 0:
		return "rewritten, deleting objects"
	case d.GetExpired():
		return "rewritten, expired objects stay for a day"
	}
	return "done"
}

// Estimate returns the remaining time of the rewrites as a suffix for State, or "" if it is unknown.
func (d *ServiceDeletion) Estimate() string {
	if d.GetRemaining() == 0 || d.GetStopped() || d.GetPaused() {
		return ""
	}
	return fmt.Sprintf(" (about %.0f min left)", math.Ceil(time.Duration(d.GetRemaining()).Minutes()))
}
