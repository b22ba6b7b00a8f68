package schedule

import (
	"cmp"
	"time"
)

// This file gives jobs that keep getting lost less company (invariant lost-jobs-get-less-company). A poll does not say
// why a worker has vanished, so the rule rests on each job's own count of failures.
//
// Example: a worker with 16 slots dies with 16 jobs.
//
//	attempt  jobs with it  if one job kills any worker  if memory holds six jobs
//	1, 2     16            all are lost                 all are lost
//	3        4             12 finish                    all finish
//	4        1             3 finish, and one is halved
//
// The second attempt is free, because most losses are evictions. The limit holds only for the poll that assigns the
// job. Otherwise two kills would let a few long jobs block all workers for minutes.

const (
	// suspectFailures is the number of failures from which a job gets less company.
	suspectFailures = 2
	// A job whose sources were halved suspectSplits times gets only a last attempt.
	suspectSplits = 2
	// A suspect waits at most waitMax for a worker that holds few enough jobs, because busy workers may never run dry.
	waitMax = time.Minute
	// An outage of the bucket makes suspects of all jobs. So each clearedPerJob that succeed allow one more job.
	clearedPerJob = 4
)

// Worker counts a worker's slots, and its jobs in all groups. The zero value lets it hold any jobs together.
type Worker struct{ Slots, Held int }

// Cleared counts the jobs that have succeeded since a job was last lost, by their number of failures.
type Cleared [FailuresCap + 1]int

// companyOf returns how many jobs a worker may hold once it gets one with some failures, or 0 for any number.
func (c *Config) companyOf(failures uint32, w Worker) int {
	if failures < suspectFailures || w.Slots == 0 {
		return 0
	}
	most := w.Slots >> failures
	if c.exhausted(failures) {
		most = 1
	}
	return max(1, most, c.Cleared[failures]/clearedPerJob)
}

// waits reports whether a job that will have some failures is left to a later poll.
func (p *poll) waits(job Job, failures uint32) bool {
	most := p.config.companyOf(failures, p.fullest)
	busy := p.fullest.Held+len(p.Assign) >= most
	canWait := p.Now.Sub(max(job.CreatedAt, job.LeaseExpiresAt)) < waitMax
	return most > 0 && busy && canWait
}

// lower returns the lower of two limits on a worker's jobs, for which 0 means none.
func lower(a, b int) int {
	if a == 0 || b == 0 {
		return cmp.Or(a, b)
	}
	return min(a, b)
}
