package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/planner/offers"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const startWorkers = "start the compaction-workers; if they run, check their -metastore.address, and read their logs"

// absentAfter is how long no worker may poll. Workers poll every 5 s, and routers pass a poll on at least every 5 s.
const absentAfter = 30 * time.Second

// WorkersAbsent returns for how long no compaction-worker has polled, given the status of all groups. It returns 0 if
// workers poll, or may do so: a busy worker's polls reach only the groups of its jobs, so every leader must agree.
func WorkersAbsent(response *adminv1.CompactionStatusResponse) time.Duration {
	var sincePoll, longestTerm time.Duration
	for _, group := range response.GetGroups() {
		status := group.GetStatus()
		unpolled := time.Duration(status.GetUnpolledFor())
		leased := slices.ContainsFunc(status.GetLevels(), func(l *nodev1.LevelBacklog) bool { return l.GetJobsInProgress() > 0 })
		switch {
		case unpolled == 0:
			return 0
		case status.GetPolled() || leased:
			sincePoll = min(cmp.Or(sincePoll, unpolled), unpolled)
		default: // A new leader that has seen no poll must not shorten what the others have seen.
			longestTerm = max(longestTerm, unpolled)
		}
	}
	if absent := cmp.Or(sincePoll, longestTerm); absent >= absentAfter {
		return absent
	}
	return 0
}

// NoWorkers returns the result of WorkersAbsent as a clause, or "".
func NoWorkers(response *adminv1.CompactionStatusResponse) string {
	if absent := WorkersAbsent(response); absent > 0 {
		return "no compaction-worker has polled for " + waited(absent)
	}
	return ""
}

// JobRuns reports whether a worker has a job at a group's log time. A job stays assigned after its lease has expired.
func JobRuns(job *nodev1.JobInfo, now int64) bool {
	return job.GetInProgress() && job.GetLeaseExpiresAt() >= now
}

// crashingWorkers reports that the compaction-workers get less work because they keep losing their jobs.
func (d *diagnosis) crashingWorkers() {
	now := time.Unix(0, 0) // Losses have only ages, so any time will do.
	var losses []offers.Losses
	halvedFor := ""
	for _, n := range d.live() {
		losses = append(losses, offers.Losses{Reported: now.Add(-n.Silent), List: n.Report.GetLosses()})
		halvedFor = cmp.Or(halvedFor, n.Report.GetHalvedForWorker())
	}
	const retry = "; then end the limit with: skerry compaction retry -all"
	limit := offers.LimitAfter(losses)
	if halvedFor != "" {
		d.find(warning, findingcode.WorkersCrashing, "compaction",
			"compaction-workers keep vanishing with a single job, last at "+halvedFor+", probably for lack of memory",
			"jobs like these are halved, which leaves more blocks and slows down queries",
			"give the workers more memory, because one job is too much for them; "+
				"if you have raised the setting job-segments, lower it, or else set job-bytes"+retry)
	} else if jobs := limit.At(now); jobs > 0 && !limit.Doubtful {
		limited := "new or idle workers"
		if limit.Host != "" {
			limited += " at " + limit.Host
		}
		d.find(warning, findingcode.WorkersCrashing, "compaction",
			fmt.Sprintf("compaction-workers keep vanishing with up to %d jobs, last at %s, probably for lack of memory",
				limit.Fatal, limit.Worker),
			fmt.Sprintf("compaction is slower, because %s get %s at a time, until they have finished jobs for some minutes",
				limited, count(jobs, "job")),
			fmt.Sprintf("give the workers more memory, or lower their -compaction-worker.job-concurrency to %d%s", limit.Value, retry))
	}
}
