package polls

import (
	"cmp"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner/offers"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// guessDue estimates the due work of a group whose leader runs a release that does not count it. Waiting jobs are due.
// Queued blocks count as one more job, unless the group's last offer was empty.
func guessDue(backlog []*nodev1.LevelBacklog, afterEmptyOffer bool, now time.Time) []offers.Work {
	var due []offers.Work
	for _, level := range backlog {
		work := offers.Work{Level: level.GetLevel(), Jobs: int(min(level.GetJobsWaiting(), pollSlotsMax)), Oldest: now}
		if !afterEmptyOffer && (level.GetBlocksQueued() > 0 || level.GetBlocksReturned() > 0) {
			work.Jobs++
		}
		if level.GetDueSince() != 0 {
			work.Oldest = time.Unix(0, level.GetDueSince())
		}
		if work.Jobs > 0 {
			due = append(due, work)
		}
	}
	slices.SortFunc(due, func(a, b offers.Work) int { return cmp.Compare(a.Level, b.Level) })
	return due
}
