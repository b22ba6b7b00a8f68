package compactor

import (
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/jobs"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// maxSilentJobs limits how many jobs with an expired lease the frequent checks count for each level.
const maxSilentJobs = 64

// backlog returns the work that is waiting at a log time, lowest level first, and omits empty levels. It reads the tables' totals, and
// up to silentMax jobs with an expired lease, which also count as waiting for a worker.
func backlog(v statemachine.View, now planner.Time, config compaction.Config, silentMax uint64) ([]*nodev1.LevelBacklog, error) {
	var levels [queue.Levels + 1]nodev1.LevelBacklog
	totals, err := v.Jobs.Totals()
	if err != nil {
		return nil, err
	}
	for _, total := range totals {
		switch level := &levels[min(total.Level, queue.Levels)]; {
		case total.Level == jobs.MergeRank: // merges may wait for any time, so they are no backlog
		case total.InProgress:
			level.JobsInProgress += total.Jobs
		default:
			level.JobsWaiting += total.Jobs
		}
	}
	var waiting []*nodev1.LevelBacklog
	for n := range queue.Levels {
		level := &levels[n]
		level.Level = uint32(n)
		total, err := v.Queue.Totals(level.GetLevel())
		if err != nil {
			return nil, err
		}
		level.BlocksQueued, level.BlocksReturned = total.Blocks, total.Returned
		if level.GetJobsWaiting()+level.GetJobsInProgress()+total.Blocks+total.Returned == 0 {
			continue
		}
		if err := addTimes(v, level, now, config, silentMax); err != nil {
			return nil, err
		}
		waiting = append(waiting, level)
	}
	deletions, err := dueDeletions(v, now, config)
	if err != nil {
		return nil, err
	}
	// The extra last level counts the jobs that only remove data: rewrites of blocks, and deletions of objects.
	last := &levels[queue.Levels]
	last.Level, last.JobsWaiting = queue.Levels, last.GetJobsWaiting()+deletions
	_, err = countSilent(v, last, now, silentMax)
	if last.GetJobsWaiting()+last.GetJobsInProgress() > 0 {
		waiting = append(waiting, last)
	}
	return waiting, err
}

// addTimes fills in when a compaction level's work became due, and counts the level's jobs with an expired lease as waiting. It does
// not scan a table if the level's totals show that there is nothing to find.
func addTimes(v statemachine.View, level *nodev1.LevelBacklog, now planner.Time, config compaction.Config, silentMax uint64) (err error) {
	n := level.GetLevel()
	if level.GetJobsWaiting() > 0 {
		if level.DueSince, err = oldestNewJob(v, n); err != nil {
			return err
		}
	}
	since, err := countSilent(v, level, now, silentMax)
	if err != nil {
		return err
	}
	level.DueSince = earlier(level.DueSince, since)
	if level.GetBlocksQueued() == 0 {
		return nil
	}
	for key, err := range v.Queue.Oldest(n) {
		if err != nil {
			return err
		}
		level.Oldest = key.Oldest
		if int(n) < len(config.Levels) {
			if due := planner.Time(key.Oldest).Add(config.Levels[n].AgeMax); due < now {
				level.DueSince = earlier(level.DueSince, int64(due))
			}
		}
		break
	}
	return nil
}

// countSilent counts a level's jobs with an expired lease as waiting, and returns the earliest expiry, or 0.
func countSilent(v statemachine.View, level *nodev1.LevelBacklog, now planner.Time, silentMax uint64) (int64, error) {
	if level.GetJobsInProgress() == 0 {
		return 0, nil
	}
	silent, since, err := silentJobs(v, level.GetLevel(), now, silentMax)
	level.JobsWaiting += silent
	level.JobsInProgress -= min(level.JobsInProgress, silent)
	return since, err
}

// dueDeletions returns the number of waiting jobs that would only delete objects: 1 if any tombstone is due, and 0 otherwise. If there
// are compaction jobs, the tombstones are attached to those jobs instead.
func dueDeletions(v statemachine.View, now planner.Time, config compaction.Config) (uint64, error) {
	if config.TombstonesMax == 0 {
		return 0, nil
	}
	for tombstone, err := range v.Tombstones.Waiting() {
		if err != nil || !config.CleanupDue(planner.Time(tombstone.GetSince()), now) {
			return 0, err
		}
		return 1, nil
	}
	return 0, nil
}

// earlier returns the earlier of two times, where 0 means unset.
func earlier(a, b int64) int64 {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// oldestNewJob returns the creation time of the oldest job that has never been assigned, or 0 if there is none.
func oldestNewJob(v statemachine.View, level uint32) (int64, error) {
	for state, err := range v.Jobs.List(level, false, 0) {
		if err != nil || state.GetFailures() > 0 {
			return 0, err
		}
		return state.GetCreatedAt(), nil
	}
	return 0, nil
}

// silentJobs counts a level's jobs whose lease has expired, up to silentMax, and returns the earliest expiry.
func silentJobs(v statemachine.View, level uint32, now planner.Time, silentMax uint64) (silent uint64, since int64, err error) {
	for failures := uint32(0); failures <= schedule.FailuresCap; {
		class, any := failures, false
		for state, err := range v.Jobs.List(level, true, failures) {
			if err != nil {
				return 0, 0, err
			}
			if !any {
				class, any = state.GetFailures(), true
			}
			// Jobs with the same number of failures are sorted by lease expiry.
			if state.GetFailures() != class || state.GetLeaseExpiresAt() >= int64(now) {
				break
			}
			since = earlier(since, state.GetLeaseExpiresAt())
			silent++
			if silent == silentMax {
				return silent, since, nil
			}
		}
		if !any {
			break
		}
		failures = class + 1
	}
	return silent, since, nil
}
