package schedule

import (
	"cmp"
	"slices"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
)

// assign fills the free slots, lowest level first. Within a level, unassigned jobs come before jobs whose lease has expired, and
// jobs with fewer failures come first. With Config.Turns, that order holds above level 0 only for the slots that the turns leave.
func (p *poll) assign() error {
	for level := range p.ranks() {
		if err := p.assignLevel(uint32(level)); err != nil {
			return err
		}
	}
	return nil
}

func (p *poll) assignLevel(level uint32) (err error) {
	defer func(all int) { p.offered = all }(p.offered)
	if p.offered, err = p.slotsFor(level); err != nil {
		return err
	}
	p.offered = p.withinLimits(level)
	if err := p.takeTurns(level); err != nil {
		return err
	}
	if err := p.assignWaiting(level); err != nil {
		return err
	}
	return p.assignExpired(level)
}

// withinLimits returns how many slots compaction.Limits allows to be in use after the jobs of a level were assigned.
func (p *poll) withinLimits(level uint32) int {
	alike := 0
	for _, grant := range p.Assign {
		if min(grant.Was.Level, 1) == min(level, 1) {
			alike++
		}
	}
	used := len(p.Assign) + p.regrouped
	return used + p.config.Compaction.Limits.Cap(level, p.offered-used, alike)
}

// ranks returns the number of levels that jobs can have, including those of rewrites and merges.
func (p *poll) ranks() int { return max(len(p.config.Compaction.Levels), mergeLevel) + 1 }

func (p *poll) assigned() bool {
	crowded := p.JobsMax > 0 && p.fullest.Held+len(p.Assign) >= p.JobsMax
	return len(p.Assign)+p.regrouped >= p.room() || crowded
}

func (p *poll) assignWaiting(level uint32) error {
	if p.assigned() {
		return nil
	}
	for job, err := range p.view.Jobs(level, Unassigned, 0) {
		if err != nil || p.config.exhausted(job.Failures) {
			return err
		}
		err = p.grant(job, job.Failures, planner.Reason{Code: planner.AssignedNew})
		if err != nil || p.assigned() {
			return err
		}
	}
	return nil
}

// assignExpired reassigns the jobs of a level whose lease has expired, in order of increasing failure count.
func (p *poll) assignExpired(level uint32) error {
	for failures := uint32(0); !p.assigned() && !p.config.exhausted(failures) && failures <= FailuresCap; {
		next, err := p.assignClass(level, failures)
		if err != nil {
			return err
		}
		failures = next
	}
	return nil
}

// assignClass reassigns the expired jobs of one class, meaning jobs with the same failure count. It picks the class with the lowest
// count that is at least the given count. It returns the failure count at which the next call should start.
func (p *poll) assignClass(level, failures uint32) (next uint32, err error) {
	class, found := failures, false
	for job, err := range p.view.Jobs(level, InProgress, failures) {
		if err != nil {
			return 0, err
		}
		if !found {
			class, found = job.Failures, true
		}
		if job.Failures != class || job.LeaseExpiresAt >= p.Now || p.config.exhausted(class) {
			return class + 1, nil
		}
		if p.waits(job, failed(job)) { // So do the later jobs of its class.
			return class + 1, nil
		}
		reason := planner.Reason{Code: planner.AssignedAgain, Have: int64(failed(job)), At: job.LeaseExpiresAt}
		err = p.grant(job, failed(job), reason)
		if err != nil || p.assigned() {
			return class + 1, err
		}
	}
	if !found {
		return FailuresCap + 1, nil
	}
	return class + 1, nil
}

// grant uses one of the poll's slots for a job, unless the job has to wait. It assigns the job, or removes it if its
// sources need new jobs.
//
// No worker gets tombstones while deletion is disabled. A job that has some waits for a lease, because most such times
// are brief. Then its sources get a new job without them (invariant held-deletions-hold-no-blocks).
func (p *poll) grant(job Job, failures uint32, reason planner.Reason) error {
	if p.touched[job.Name] {
		return nil
	}
	plan, err := p.view.JobPlan(job.Name)
	if err != nil {
		return err
	}
	held := p.config.Compaction.TombstonesMax == 0 && len(plan.Tombstones) > 0
	if held && (len(plan.Sources) == 0 || p.Now.Sub(job.CreatedAt) < p.config.Lease) {
		return nil
	}
	if plan.Attempts >= suspectSplits && p.fullest.Slots > 0 {
		failures = max(failures, p.config.FailuresMax)
	}
	if p.waits(job, failures) {
		return nil
	}
	if p.granted != nil {
		p.granted(job)
	}
	p.touched[job.Name] = true
	if removed, err := p.regroupWaiting(job, plan); removed || err != nil {
		return err
	}
	if held {
		p.regrouped++
		p.regroup(job, plan, plan.Sources)
		return nil
	}
	p.JobsMax = lower(p.JobsMax, p.config.companyOf(failures, p.fullest))
	p.Assign = append(p.Assign, Grant{
		Was: job.ref(), Token: p.LastToken + uint64(len(p.Assign)) + 1,
		ExpiresAt: p.Now.Add(p.config.Lease), Failures: failures, Reason: reason,
	})
	return nil
}

// giveUp removes the jobs that have failed too often and whose worker has stopped reporting. Otherwise such jobs would fill the
// job queue, and their blocks would never be compacted.
func (p *poll) giveUp() error {
	if p.config.FailuresMax == 0 || p.room() == 0 {
		return nil
	}
	for level := range p.ranks() {
		for _, status := range []Status{Unassigned, InProgress} {
			overdueJobs, err := p.overdueJobs(uint32(level), status, p.config.GiveUpsMax-len(p.GiveUp))
			if err != nil {
				return err
			}
			for _, job := range overdueJobs {
				if err := p.removeAndRetry(job, planner.GivenUp); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// overdueJobs returns jobs that have failed too often and whose lease expired more than GiveUpAfter ago, up to the given limit.
func (p *poll) overdueJobs(level uint32, status Status, limit int) ([]Job, error) {
	var found []Job
	for failures := p.config.FailuresMax; failures <= FailuresCap && len(found) < limit; failures++ {
		class, err := p.failedClass(level, status, failures, p.Now.Add(-p.config.GiveUpAfter), limit-len(found))
		if err != nil {
			return nil, err
		}
		found = append(found, class.jobs...)
		failures = class.failures
	}
	return found, nil
}

// failedJobs are jobs of one level and status with the same number of failures.
type failedJobs struct {
	failures uint32
	jobs     []Job
}

// failedClass returns jobs whose lease expired before the given time, up to the given limit. All returned jobs have the same
// failure count: the lowest existing count that is at least the given count.
func (p *poll) failedClass(level uint32, status Status, failures uint32, before planner.Time, limit int) (failedJobs, error) {
	class := failedJobs{failures: FailuresCap}
	any := false
	for job, err := range p.view.Jobs(level, status, failures) {
		if err != nil {
			return failedJobs{}, err
		}
		if !any {
			class.failures, any = job.Failures, true
		}
		if job.Failures != class.failures || job.LeaseExpiresAt >= before || len(class.jobs) >= limit {
			break
		}
		if !p.touched[job.Name] {
			class.jobs = append(class.jobs, job)
		}
	}
	return class, nil
}

// evictable returns jobs that may be evicted from a full job queue, up to the given limit. These are the jobs that have failed too
// often and whose lease has expired. They are sorted by most failures, then oldest lease, then lowest level, then name.
func (p *poll) evictable(limit int) ([]Job, error) {
	if p.config.FailuresMax == 0 || limit <= 0 {
		return nil, nil
	}
	var found []Job
	for level := range p.ranks() {
		for failures := p.config.FailuresMax; failures <= FailuresCap; failures++ {
			class, err := p.failedClass(uint32(level), InProgress, failures, p.Now, limit)
			if err != nil {
				return nil, err
			}
			found = append(found, class.jobs...)
			failures = class.failures
		}
	}
	slices.SortFunc(found, func(a, b Job) int {
		return cmp.Or(
			cmp.Compare(b.Failures, a.Failures), cmp.Compare(a.LeaseExpiresAt, b.LeaseExpiresAt),
			cmp.Compare(a.Level, b.Level), cmp.Compare(a.Name, b.Name),
		)
	})
	return found[:min(limit, len(found))], nil
}

// removeAndRetry removes a job, and releases its source blocks and tombstones for later jobs.
func (p *poll) removeAndRetry(job Job, code planner.Code) error {
	plan, err := p.view.JobPlan(job.Name)
	if err != nil {
		return err
	}
	p.touched[job.Name] = true
	returned := p.splitSources(plan)
	reason := planner.Reason{Code: code, Have: int64(job.Failures)}
	if len(returned) > 0 {
		reason.At = returned[0].NotBefore
	}
	p.GiveUp = append(p.GiveUp, GiveUp{Was: job.ref(), Return: returned, Tombstones: plan.Tombstones, Reason: reason})
	return nil
}

// splitSources splits the source blocks of a failed job into two batches. If one block keeps making jobs fail, a few such splits
// leave it alone in its batch, where it no longer delays other blocks.
func (p *poll) splitSources(plan compaction.Job) []compaction.Batch {
	attempts := plan.Attempts + 1
	notBefore := p.Now.Add(p.config.backoff(attempts))
	if p.config.AttemptsMax > 0 && attempts >= p.config.AttemptsMax {
		notBefore = planner.Never
	}
	var batches []compaction.Batch
	middle := (len(plan.Sources) + 1) / 2
	for _, half := range [][]string{plan.Sources[:middle], plan.Sources[middle:]} {
		if len(half) > 0 {
			batches = append(batches, compaction.Batch{
				Tenant: plan.Tenant, Shard: plan.Shard, Level: plan.Level,
				Blocks: half, Attempts: attempts, NotBefore: notBefore,
			})
		}
	}
	return batches
}
