package compactor

import (
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// failuresKept bounds the failures that a node remembers.
const failuresKept = 25

// failures remembers why jobs have failed lately. The replicated state only counts a job's failures.
type failures struct {
	mu     sync.Mutex
	latest []*nodev1.JobFailure
}

// noteFailures records the job failures in an applied decision.
func (p *polls) noteFailures(d schedule.Decision) {
	for _, grant := range d.Assign {
		if grant.Reason.Code == planner.AssignedAgain {
			p.failed(grant.Was, grant.Reason)
		}
	}
	for _, failure := range d.Fail {
		p.failed(failure.Was, failure.Reason)
	}
	for _, givenUp := range d.GiveUp {
		if givenUp.Reason.Code != planner.Regrouped {
			p.failed(givenUp.Was, givenUp.Reason)
			p.noteGivenUp(givenUp.Was, givenUp.Return)
		}
	}
}

// noteLeftOut counts a job as failed if its worker reported success but left source blocks uncompacted, as workers do when an object is lost. Sources that
// were removed because they held only deleted data do not count.
func (p *polls) noteLeftOut(ended []schedule.Completion, removed []string) {
	stays := func(id string) bool { return !slices.Contains(removed, id) }
	for _, c := range ended {
		if slices.ContainsFunc(c.Return, func(b compaction.Batch) bool { return slices.ContainsFunc(b.Blocks, stays) }) {
			p.metrics.failed.WithLabelValues(levelLabel(c.Was.Level)).Inc()
			p.failed(c.Was, c.Reason)
			p.noteGivenUp(c.Was, c.Return)
		} else if len(c.Sources) > 0 {
			p.progress.note(c.Was, succeeded)
		} else {
			p.progress.note(c.Was, cleanedUp)
		}
	}
}

func (p *polls) failed(job schedule.Ref, reason planner.Reason) {
	p.failures.add(job, reason)
	p.progress.note(job, failed)
}

// noteGivenUp names the block of a failed rewrite. No batch remembers that block, and its next job starts without failures.
func (p *polls) noteGivenUp(job schedule.Ref, returned []compaction.Batch) {
	if job.Level != rewriteLane.Level || len(returned) == 0 {
		return
	}
	r := rewrite{tenant: returned[0].Tenant, shard: returned[0].Shard, block: returned[0].Blocks[0]}
	p.progress.noteGivenUp(r)
	p.log.Warn("workers have failed to rewrite a block without its deleted services; see: skerry doctor",
		zap.String("tenant", r.tenant), zap.String("object", r.object()))
}

func (f *failures) add(job schedule.Ref, reason planner.Reason) {
	f.mu.Lock()
	defer f.mu.Unlock()
	failure := &nodev1.JobFailure{Job: job.Name, At: time.Now().UnixNano(), Reason: fault.Reportable(reason.String())}
	f.latest = append(f.latest[max(0, len(f.latest)-failuresKept+1):], failure)
}

// JobFailures returns the latest failures that this node has seen as a leader. The caller must not change them.
func (c *Compactor) JobFailures() []*nodev1.JobFailure {
	c.failures.mu.Lock()
	defer c.failures.mu.Unlock()
	return slices.Clone(c.failures.latest)
}
