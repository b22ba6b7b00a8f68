package schedule

import (
	"errors"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// reports handles each status update. A bad update never fails the whole poll, because a failed poll would cost the worker its
// leases on its other jobs.
func (p *poll) reports(updates []Update) error {
	seen := map[string]bool{}
	for _, update := range updates {
		if seen[update.Name] {
			p.Reports = append(p.Reports, Report{update.Name, planner.Reason{Code: planner.RepeatedUpdate}})
			continue
		}
		seen[update.Name] = true
		reason, err := p.report(update)
		if err != nil {
			return err
		}
		p.Reports = append(p.Reports, Report{update.Name, reason})
		switch reason.Code {
		case planner.UnknownJob, planner.StaleToken, planner.NotLeased, planner.BadStatus:
			// The report was rejected, so the worker will drop the job and have one more free slot. Do not count that slot after a
			// success report, because the worker has then already included it in its capacity.
			if update.Status != metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS {
				p.Slots++
			}
		}
	}
	return nil
}

func (p *poll) report(update Update) (planner.Reason, error) {
	success := update.Status == metastorev1.CompactionJobStatus_COMPACTION_STATUS_SUCCESS
	if !success && update.Status != metastorev1.CompactionJobStatus_COMPACTION_STATUS_IN_PROGRESS {
		return planner.Reason{Code: planner.BadStatus, Have: int64(update.Status)}, nil
	}
	job, found, err := p.view.Job(update.Name)
	if err != nil {
		return planner.Reason{}, err
	}
	switch {
	case !found && success:
		return p.repeated(update)
	case !found:
		return planner.Reason{Code: planner.UnknownJob}, nil
	case job.Status != InProgress:
		return planner.Reason{Code: planner.NotLeased}, nil
	case job.Token != update.Token:
		// A larger token is rejected too, because it was never issued.
		return planner.Reason{Code: planner.StaleToken}, nil
	}
	p.touched[job.Name] = true
	if success {
		return p.success(job, update)
	}
	expiresAt := p.Now.Add(p.config.Lease)
	reason := planner.Reason{Code: planner.Renewed, At: expiresAt}
	p.Renew = append(p.Renew, Grant{job.ref(), job.Token, expiresAt, job.Failures, reason})
	return reason, nil
}

// repeated handles a success report for a job that does not exist. The worker may be repeating its report because the response
// was lost. The method tells that case apart from a job that never existed or that another worker finished.
func (p *poll) repeated(update Update) (planner.Reason, error) {
	token, found, err := p.view.Completed(update.Name)
	switch {
	case err != nil:
		return planner.Reason{}, err
	case !found:
		return planner.Reason{Code: planner.UnknownJob}, nil
	case token != update.Token:
		return planner.Reason{Code: planner.StaleToken}, nil
	}
	return planner.Reason{Code: planner.CompletedBefore}, nil
}

// success handles a success report from the job's current owner.
func (p *poll) success(job Job, update Update) (planner.Reason, error) {
	plan, err := p.view.JobPlan(job.Name)
	if err != nil {
		return planner.Reason{}, err
	}
	if err := checkResult(plan, update.Result); err != nil {
		return p.badResult(job, err)
	}
	if removed, err := p.regroupFinished(job, plan, update.Result); removed || err != nil {
		return planner.Reason{Code: planner.Regrouped}, err
	}
	c := Completion{
		Was: job.ref(), Token: job.Token, Tenant: plan.Tenant, Shard: plan.Shard,
		Sources:    update.Result.GetSourceBlocks().GetBlocks(),
		NewBlocks:  update.Result.GetNewBlocks(),
		Tombstones: plan.Tombstones,
	}
	c.Reason = planner.Reason{Code: planner.Completed, Have: int64(len(c.Sources)), Want: int64(len(c.NewBlocks))}
	if len(c.NewBlocks) == 0 {
		// Without new blocks, no source was replaced, even if the result lists some.
		c.Sources = nil
		c.Reason = planner.Reason{Code: planner.CompletedEmpty}
	}
	left := without(plan.Sources, c.Sources)
	for _, id := range left {
		if slices.Contains(update.Missing, id) {
			c.Missing = append(c.Missing, id)
		}
	}
	plan.Sources = without(left, c.Missing)
	c.Return = p.splitSources(plan)
	p.Complete = append(p.Complete, c)
	return c.Reason, nil
}

// badResult takes a job away from a worker whose result was rejected, so that another worker can try. After too many failures it
// splits the job, so that one bad block does not delay the others.
func (p *poll) badResult(job Job, fault error) (planner.Reason, error) {
	failures := failed(job)
	reason := planner.Reason{Code: planner.BadResult, Have: int64(failures), Name: fault.Error()}
	if !p.config.exhausted(failures) {
		p.Fail = append(p.Fail, Failure{job.ref(), failures, reason})
		return reason, nil
	}
	if err := p.removeAndRetry(job, planner.BadResult); err != nil {
		return planner.Reason{}, err
	}
	p.GiveUp[len(p.GiveUp)-1].Reason = reason
	return reason, nil
}

// failed returns the job's failure count after one more failure.
func failed(job Job) uint32 { return min(job.Failures+1, FailuresCap) }

// checkResult checks that a result matches the job. A result without new blocks is always accepted: it means that the worker
// found nothing to do.
func checkResult(plan compaction.Job, result *metastorev1.CompactedBlocks) error {
	if len(result.GetNewBlocks()) == 0 {
		return nil
	}
	sources := result.GetSourceBlocks()
	if len(sources.GetBlocks()) == 0 {
		return errors.New("the result has new blocks, but no source blocks")
	}
	if sources.GetTenant() != plan.Tenant || sources.GetShard() != plan.Shard {
		return fmt.Errorf("the source blocks have tenant %.64q and shard %d, which do not match the job", sources.GetTenant(), sources.GetShard())
	}
	if foreign := without(sources.GetBlocks(), plan.Sources); len(foreign) > 0 {
		return fmt.Errorf("block %.64q is not one of the job's source blocks", foreign[0])
	}
	if repeated := repeats(sources.GetBlocks()); repeated != "" {
		return fmt.Errorf("source %s is listed twice", repeated)
	}
	ids := make([]string, 0, len(result.GetNewBlocks()))
	for _, block := range result.GetNewBlocks() {
		if err := checkBlock(plan, block); err != nil {
			return err
		}
		// Object paths include the tenant, so a block id needs to be unique only within a tenant.
		ids = append(ids, block.TenantName()+"/"+block.GetId())
	}
	if repeated := repeats(ids); repeated != "" {
		return fmt.Errorf("new block %s is listed twice", repeated)
	}
	return nil
}

func checkBlock(plan compaction.Job, block *metastorev1.BlockMeta) error {
	if err := metastorev1.ValidateBlock(block); err != nil {
		return err
	}
	if err := metastorev1.CheckLimits(block); err != nil {
		return err
	}
	keptLevel := plan.Filtered && block.GetCompactionLevel() == plan.Level
	switch {
	case block.GetShard() != plan.Shard:
		return fmt.Errorf("new block %s has shard %d, which does not match the job", block.GetId(), block.GetShard())
	case block.GetCompactionLevel() != plan.Level+1 && !keptLevel:
		return fmt.Errorf("new block %s has level %d, which does not match the job", block.GetId(), block.GetCompactionLevel())
	case plan.Tenant != "" && block.TenantName() != plan.Tenant:
		return fmt.Errorf("new block %s has tenant %.64q, which does not match the job", block.GetId(), block.TenantName())
	case block.TenantName() == plan.Tenant && slices.Contains(plan.Sources, block.GetId()):
		return fmt.Errorf("new block %s has the id of a source", block.GetId())
	}
	return nil
}

func repeats(ids []string) string {
	seen := make(map[string]bool, len(ids))
	for _, id := range ids {
		if seen[id] {
			return id
		}
		seen[id] = true
	}
	return ""
}

func without(ids, others []string) []string {
	var left []string
	for _, id := range ids {
		if !slices.Contains(others, id) {
			left = append(left, id)
		}
	}
	return left
}
