package compactor

import (
	"cmp"
	"math"
	"time"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/shardgroup/internal/reads"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/jobs"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// explain describes what the group's leader would decide, and why. Each list is cut off at the request's limit.
func (c *Compactor) explain(v statemachine.View, request *nodev1.CompactionStatusRequest) (*nodev1.CompactionStatusResponse, error) {
	groupID := request.GetGroupId()
	g, err := c.options.Groups.Data(groupID)
	if err != nil {
		return nil, err
	}
	p := &polls{}
	if running, found := c.polls.Load(groupID); found {
		p = running.(*polls)
	}
	config := c.options.config(p.objects.awaited)
	config.Paused = config.Paused || v.Paused
	describer := describer{
		view: planview.Of(v), config: config, now: g.LogTime(v), limit: reads.ListLimit(request.GetLimit()), onlyJobs: request.GetOnlyJobs(),
		out: &nodev1.CompactionStatusResponse{Paused: config.Paused, Stalls: c.StalledJobs(groupID), Paced: c.options.Pace.Limits(groupID)},
	}
	describer.out.ObjectsPerSecond = p.objects.rate(p.led(), c.options.Clock.Time())
	if request.GetObjectsByTenant() && describer.out.ObjectsPerSecond != nil {
		describer.out.ObjectsByTenant = p.objects.rateByTenant(p.led(), c.options.Clock.Time())
	}
	describer.out.PausedUntil, describer.out.UnpolledFor = p.pausedUntil.Load(), int64(p.led())
	if at := p.polledAt.Load(); at != nil && time.Since(*at) < p.led() {
		describer.out.UnpolledFor, describer.out.Polled = int64(max(1, time.Since(*at))), true
	}
	tenants := 0
	if request.GetMergingByTenant() {
		tenants = describer.limit
	}
	if describer.out.Merging, err = c.options.Merging(groupID, v, tenants); err != nil {
		return nil, err
	}
	err = describer.describe()
	for _, job := range describer.out.Jobs {
		job.Worker = p.lost.workerOf(job.Name, job.Token)
	}
	return describer.out, err
}

// describer builds the response of CompactionStatus for one group.
type describer struct {
	view     planview.View
	config   schedule.Config
	now      planner.Time
	limit    int
	onlyJobs *metastorev1.ListCompactionJobsRequest
	out      *nodev1.CompactionStatusResponse
}

func (d *describer) describe() error {
	var err error
	if d.out.Levels, err = backlog(d.view.View, d.now, d.config.Compaction, math.MaxUint64); err != nil {
		return err
	}
	d.out.Now = int64(d.now)
	d.out.Tombstones, d.out.TombstonesWaiting = d.view.View.Tombstones.Totals()
	// What has failed comes first, so that the limit does not cut it off.
	for level := uint32(0); level < queue.Levels && d.onlyJobs == nil; level++ {
		err = cmp.Or(err, d.batches(level))
	}
	for level := uint32(0); level < queue.Levels && d.onlyJobs == nil; level++ {
		err = cmp.Or(err, d.keys(level))
	}
	for _, failures := range []uint32{1, 0} {
		for level := range uint32(jobs.MergeRank + 1) {
			err = cmp.Or(err, d.jobs(level, schedule.Unassigned, failures), d.jobs(level, schedule.InProgress, failures))
		}
	}
	return err
}

// room reports whether a list has room for another row, and otherwise marks the response as truncated.
func (d *describer) room(rows int) bool {
	if rows < d.limit {
		return true
	}
	d.out.Truncated = true
	return false
}

func (d *describer) keys(level uint32) error {
	for key, err := range d.view.OldestKeys(level) {
		if err != nil || !d.room(len(d.out.GetKeys())) {
			return err
		}
		full, err := d.view.OutboxFull(key.Shard)
		if err != nil {
			return err
		}
		d.out.Keys = append(d.out.Keys, &nodev1.QueueKey{
			Tenant: key.Tenant, Shard: key.Shard, Level: key.Level, Blocks: uint64(key.Blocks), Oldest: int64(key.Oldest),
			Reason: d.unlessPaused(compaction.WhyKey(key, d.config.Compaction, d.now, full)),
		})
	}
	return nil
}

// batches lists the blocks that failed jobs returned to the queue, in the same format as describer.keys. How long they have waited is unknown.
func (d *describer) batches(level uint32) error {
	for batch, err := range d.view.Returned(level) {
		if err != nil || !d.room(len(d.out.GetKeys())) {
			return err
		}
		full, err := d.view.OutboxFull(batch.Shard)
		if err != nil {
			return err
		}
		d.out.Keys = append(d.out.Keys, &nodev1.QueueKey{
			Tenant: batch.Tenant, Shard: batch.Shard, Level: batch.Level, Blocks: uint64(len(batch.Blocks)),
			Reason: d.unlessPaused(compaction.WhyBatch(batch, d.now, full)),
		})
	}
	return nil
}

func (d *describer) unlessPaused(reason planner.Reason) string {
	if d.config.Paused {
		reason = planner.Reason{Code: planner.Paused}
	}
	return reason.String()
}

// jobs lists the jobs that have never failed if failures is 0, and all others if it is 1.
func (d *describer) jobs(level uint32, status schedule.Status, failures uint32) error {
	for state, err := range d.view.View.Jobs.List(level, status == schedule.InProgress, failures) {
		if err != nil || min(state.GetFailures(), 1) != failures {
			return err
		}
		job := state.GetJob()
		if tenant := d.onlyJobs.GetTenant(); tenant != "" && tenant != job.GetTenant() {
			continue
		}
		var forWorker *metastorev1.CompactionJob
		if d.onlyJobs != nil {
			forWorker, err = d.view.WorkerJob(job.GetName())
		}
		if err != nil || !d.room(len(d.out.GetJobs())) {
			return err
		}
		d.out.Jobs = append(d.out.Jobs, &nodev1.JobInfo{
			Name: job.GetName(), Tenant: job.GetTenant(), Shard: job.GetShard(), Level: job.GetLevel(),
			Sources: uint32(len(job.GetSources())), Tombstones: uint32(len(job.GetTombstones())),
			InProgress: state.GetInProgress(), Token: state.GetToken(), LeaseExpiresAt: state.GetLeaseExpiresAt(),
			Failures: state.GetFailures(), CreatedAt: state.GetCreatedAt(), Job: forWorker,
			Reason: schedule.WhyJob(planview.JobOf(state), d.config, d.now).String(),
		})
	}
	return nil
}

// listTombstones lists the waiting tombstones, oldest first, followed by the tombstones that are attached to jobs. Given a
// name to start from, it lists them by name instead, because that order does not change between two pages.
func listTombstones(v statemachine.View, from []byte, limit int) (*nodev1.ListTombstonesResponse, error) {
	response := &nodev1.ListTombstonesResponse{}
	add := func(t *raftlogv1.Tombstone) bool {
		if len(response.GetTombstones()) == limit {
			response.Truncated = true
			if len(from) > 0 {
				response.Next = []byte(t.GetName())
			}
			return false
		}
		info := &nodev1.TombstoneInfo{Tombstone: planview.WorkerTombstone(t), Since: t.GetSince(), Job: t.GetJob(), Reports: t.GetReports()}
		response.Tombstones = append(response.Tombstones, info)
		return true
	}
	if len(from) > 0 {
		return response, v.Tombstones.From(from, add)
	}
	for t, err := range v.Tombstones.Waiting() {
		if err != nil {
			return nil, err
		}
		if !add(t) {
			return response, nil
		}
	}
	return response, carried(v, add)
}

// carried calls the given function for each tombstone that is attached to a job. It iterates over the jobs rather than the tombstones,
// because jobs are few and tombstones may be many.
func carried(v statemachine.View, add func(*raftlogv1.Tombstone) bool) error {
	view := planview.Of(v)
	for level := range uint32(queue.Levels) {
		for _, status := range []schedule.Status{schedule.Unassigned, schedule.InProgress} {
			for job, err := range view.Jobs(level, status, 0) {
				if err != nil {
					return err
				}
				plan, err := view.JobPlan(job.Name)
				if err != nil {
					return err
				}
				for _, name := range plan.Tombstones {
					held, err := v.Tombstones.Get(name)
					if err != nil {
						return err
					}
					if held.GetJob() == job.Name && !add(held) {
						return nil
					}
				}
			}
		}
	}
	return nil
}
