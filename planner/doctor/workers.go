package doctor

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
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

const (
	// Groups find the jobs of one crash within lossesApart. An eviction or two are no reason for a finding.
	lossesApart, lossesMin = 15 * time.Second, 3
	// Kubernetes restarts a crashing worker after at most five minutes.
	lossesEnd = 6 * time.Minute
)

// crashingWorkers reports that compaction-workers keep losing jobs. Nodes report the losses of 20 minutes.
func (d *diagnosis) crashingWorkers() {
	jobs, times := 0, map[time.Duration]bool{}
	last, lastWorker := lossesEnd, ""
	for _, n := range d.live() {
		for _, loss := range n.Report.GetLosses() {
			age := n.Silent + time.Duration(loss.GetAgeNanos())
			jobs += int(loss.GetJobs())
			times[age.Round(lossesApart)] = true
			if age < last {
				last, lastWorker = age, loss.GetAddress()
			}
		}
	}
	if len(times) < lossesMin || last == lossesEnd {
		return
	}
	d.find(warning, findingcode.WorkersCrashing, "compaction",
		fmt.Sprintf("compaction-workers have lost %s on %d occasions in 20 minutes, last at %s",
			count(jobs, "job"), len(times), cmp.Or(lastWorker, "an unknown address")),
		"compaction is slower, because these jobs run again, and after two losses with fewer other jobs",
		"read the workers' logs, for errors of the bucket too; if they run out of memory, give them more, or lower "+
			"-compaction-worker.job-byte-capacity (Pyroscope 2.5, off by default) or -compaction-worker.job-concurrency; "+
			"to find a job that always fails, run: skerry compaction jobs")
}
