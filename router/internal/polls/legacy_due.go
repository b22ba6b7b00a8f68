package polls

import (
	"cmp"
	"slices"
	"time"

	"github.com/skerrydb/skerry/planner/offers"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// guessDue estimates a group's due work from its backlog. It is needed for leaders that run an older release and do not report due work.
// Every waiting job counts as due. The queued blocks of each compaction level count as one more job, unless the group assigned no job
// when it was last offered slots.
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
