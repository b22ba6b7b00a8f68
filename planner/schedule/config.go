// Package schedule decides the outcome of one worker's poll: which of its reports are accepted, which jobs it gets, which failed
// jobs are given up, and which jobs are created (see package compaction). The outcome is one Decision, which becomes one Raft
// entry. A poll that changes nothing has an empty Decision and needs no entry.
//
// A job goes through these states:
//   - It is created from queued blocks, and is unassigned at first.
//   - An assignment gives it a new token and a lease, which its worker then renews.
//   - If the worker reports success, the job is removed.
//   - If the lease expires, that counts as a failure, and the job is assigned again, from the second time on with less company.
//   - If the result is invalid, that counts as a failure, and the job becomes unassigned.
//   - After FailuresMax failures it is given up. Its blocks are split into two halves, which get new jobs after a back-off.
//
// The scheduler never uses a worker's clock or name. It identifies the owner of a job only by the job's token.
package schedule

import (
	"errors"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/planner/compaction"
)

// FailuresCap is the highest failure count that is recorded for a job. It must be small, because the job table is sorted by failure
// count, and assigning jobs takes one seek for each distinct count.
const FailuresCap = 16

// Config holds the scheduler's settings; see Defaults.
type Config struct {
	Compaction compaction.Config
	// Lease is how long an assignment or a renewal lasts.
	Lease time.Duration
	// A job that has failed FailuresMax times is not assigned again. The value is at most FailuresCap; 0 means no limit.
	FailuresMax uint32
	// GiveUpAfter is how long a job that has reached FailuresMax is kept after its lease expires, in case its worker still
	// reports.
	GiveUpAfter time.Duration
	// GiveUpsMax limits the jobs that one poll gives up, not counting evictions. It is at least 1.
	GiveUpsMax int
	// The blocks of a failed job are retried after a back-off. It starts at BackoffMin, and doubles with each further failed job,
	// up to BackoffMax.
	BackoffMin, BackoffMax time.Duration
	// AttemptsMax is the number of failed jobs after which a block is not retried until an operator intervenes. 0 means no limit.
	AttemptsMax uint32
	// PollJobsMax limits both the jobs assigned and the jobs created in one decision, whatever the workers request. It is at least 1.
	PollJobsMax int
	// Paused stops assigning and creating jobs. Workers' reports are still accepted.
	Paused bool
	// Spare means that no other group needs the offered slots, so that rewrites and merges may take them.
	Spare bool
	// Turns, if set, lets tenants take turns above level 0, and is updated by each poll.
	Turns *Turns
	// Cleared lets jobs that were lost before have more company.
	Cleared Cleared
}

// Defaults returns the default settings. They equal Pyroscope's, where Pyroscope has such a setting.
func Defaults() Config {
	return Config{
		Compaction:  compaction.Defaults(),
		Lease:       15 * time.Second,
		FailuresMax: 3,
		GiveUpAfter: time.Minute,
		GiveUpsMax:  16,
		BackoffMin:  time.Minute,
		BackoffMax:  6 * time.Hour,
		AttemptsMax: 30,
		PollJobsMax: 256,
	}
}

// Validate returns an error that lists all invalid settings.
func (c Config) Validate() error {
	faults := []error{c.Compaction.Validate()}
	fault := func(bad bool, format string, args ...any) {
		if bad {
			faults = append(faults, fmt.Errorf(format, args...))
		}
	}
	fault(c.Lease <= 0, "the lease duration of a job is %v, must be positive", c.Lease)
	fault(c.FailuresMax > FailuresCap, "the limit on a job's failures is %d, must be at most %d", c.FailuresMax, FailuresCap)
	fault(c.GiveUpAfter < 0, "the time before a failed job is given up is %v, must not be negative", c.GiveUpAfter)
	fault(c.GiveUpsMax < 1, "the limit on jobs given up per poll is %d, must be at least 1", c.GiveUpsMax)
	fault(c.BackoffMin <= 0, "the shortest back-off after a failed job is %v, must be positive", c.BackoffMin)
	fault(c.BackoffMax < c.BackoffMin, "longest back-off %v is below the shortest, %v", c.BackoffMax, c.BackoffMin)
	fault(c.PollJobsMax < 1, "the limit on jobs per poll is %d, must be at least 1", c.PollJobsMax)
	return errors.Join(faults...)
}

// exhausted reports whether a job with this many failures must not be assigned again.
func (c Config) exhausted(failures uint32) bool {
	return c.FailuresMax > 0 && failures >= c.FailuresMax
}

// backoff returns how long blocks wait after they have been in the given number of failed jobs.
func (c Config) backoff(attempts uint32) time.Duration {
	wait := c.BackoffMin
	for ; attempts > 1 && wait < c.BackoffMax; attempts-- {
		wait *= 2
	}
	return min(wait, c.BackoffMax)
}
