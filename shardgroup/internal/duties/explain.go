package duties

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/retention"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/queue"
)

// CompactionStatus tells what the group's leader would decide, and why. Lists have so many rows at most.
func (d *Duties) CompactionStatus(v statemachine.View, groupID uint64, limit int) (*nodev1.CompactionStatusResponse, error) {
	of, err := d.Of(groupID)
	if err != nil {
		return nil, err
	}
	config := d.options.Compaction
	config.Paused = config.Paused || v.Paused
	describer := describer{
		view: PlanView{v}, config: config, now: of.group.LogTime(v), limit: limit,
		out: &nodev1.CompactionStatusResponse{Paused: config.Paused},
	}
	return describer.out, describer.describe()
}

// describer fills the status of a group's compaction.
type describer struct {
	view   PlanView
	config schedule.Config
	now    planner.Time
	limit  int
	out    *nodev1.CompactionStatusResponse
}

func (d *describer) describe() error {
	var err error
	if d.out.Levels, err = backlog(d.view.View, d.now, d.config.Compaction); err != nil {
		return err
	}
	d.out.Now = int64(d.now)
	d.out.Tombstones, d.out.TombstonesWaiting = d.view.View.Tombstones.Totals()
	for level := range uint32(queue.Levels) {
		if err := d.keys(level); err != nil {
			return err
		}
		if err := d.batches(level); err != nil {
			return err
		}
		for _, inProgress := range []schedule.Status{schedule.Unassigned, schedule.InProgress} {
			if err := d.jobs(level, inProgress); err != nil {
				return err
			}
		}
	}
	return nil
}

// room tells whether a list takes another row, and notes it if not.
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

// batches lists what failed jobs gave back, like keys; since when their blocks
// wait is not known.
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

func (d *describer) jobs(level uint32, status schedule.Status) error {
	for state, err := range d.view.View.Jobs.List(level, status == schedule.InProgress, 0) {
		if err != nil || !d.room(len(d.out.GetJobs())) {
			return err
		}
		job := state.GetJob()
		d.out.Jobs = append(d.out.Jobs, &nodev1.JobInfo{
			Name: job.GetName(), Tenant: job.GetTenant(), Shard: job.GetShard(), Level: job.GetLevel(),
			Sources: uint32(len(job.GetSources())), Tombstones: uint32(len(job.GetTombstones())),
			InProgress: state.GetInProgress(), Token: state.GetToken(), LeaseExpiresAt: state.GetLeaseExpiresAt(),
			Failures: state.GetFailures(), CreatedAt: state.GetCreatedAt(),
			Reason: schedule.WhyJob(planJob(state), d.config, d.now).String(),
		})
	}
	return nil
}

// ListTombstones lists those that wait first, the longest waiting before others,
// then those on jobs, by name.
func ListTombstones(v statemachine.View, limit int) (*nodev1.ListTombstonesResponse, error) {
	response := &nodev1.ListTombstonesResponse{}
	add := func(t *raftlogv1.Tombstone) bool {
		if len(response.GetTombstones()) == limit {
			response.Truncated = true
			return false
		}
		info := &nodev1.TombstoneInfo{Tombstone: workerTombstone(t), Since: t.GetSince(), Job: t.GetJob(), Reports: t.GetReports()}
		response.Tombstones = append(response.Tombstones, info)
		return true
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

// carried goes through the tombstones that are on jobs, job by job: there are
// few jobs, and may be many tombstones.
func carried(v statemachine.View, add func(*raftlogv1.Tombstone) bool) error {
	view := PlanView{v}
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

// ExplainRetention tells what a sweep from the beginning would remove, and why.
func (d *Duties) ExplainRetention(ctx context.Context, v statemachine.View, groupID uint64, limit int) (*nodev1.PlanRetentionResponse, error) {
	config := d.retentionConfig(v)
	config.Explain = true
	plan, err := planRetention(ctx, v, config, d.periods, d.options.Clock.Time, retention.Place{})
	if err != nil {
		return nil, err
	}
	if plan.Next != (retention.Place{}) {
		if plan.Questions, err = d.allAsked(ctx, v, config); err != nil {
			return nil, err
		}
	}
	response := &nodev1.PlanRetentionResponse{Now: int64(plan.Now), Stopped: plan.Stopped.String(), Questions: questionsOf(groupID, plan.Questions)}
	if plan.Stopped.Code == planner.Unknown {
		response.Stopped = "all index shards were looked at"
	}
	for _, r := range plan.Remove[:min(limit, len(plan.Remove))] {
		response.Remove = append(response.Remove, verdict(r.Row, r.Reason))
	}
	for _, k := range plan.Keep[:min(limit, len(plan.Keep))] {
		response.Keep = append(response.Keep, verdict(k.Row, k.Reason))
	}
	response.Truncated = len(plan.Remove) > limit || len(plan.Keep) > limit
	// The periods tell an import that expired data will wait for an approval. Before format 8 an older node may become the
	// leader, and remove it.
	if config.Record != nil && d.options.Cluster.Supports(clusterv1.FeatureStandingApprovals) {
		response.Periods, err = d.describePeriods(limit)
	}
	return response, err
}

// describePeriods lists the periods that the node follows, with at most limit tenants.
func (d *Duties) describePeriods(limit int) (*nodev1.RetentionPeriods, error) {
	periods, err := d.periods()
	if err != nil {
		return nil, fmt.Errorf("%w: retention periods are not known: %w", fault.ErrNotReady, err)
	}
	tenants := slices.Sorted(maps.Keys(periods.Overrides))
	described := &nodev1.RetentionPeriods{DefaultPeriod: int64(periods.Default), Grace: int64(d.options.Retention.Grace), Truncated: len(tenants) > limit}
	for _, tenant := range tenants[:min(limit, len(tenants))] {
		described.Tenants = append(described.Tenants, &nodev1.TenantPeriod{Tenant: strings.ToValidUTF8(tenant, "?"), Period: int64(periods.Of(tenant))})
	}
	return described, nil
}

func verdict(row retention.Row, reason planner.Reason) *nodev1.RetentionVerdict {
	return &nodev1.RetentionVerdict{
		Partition: partitionSeconds(row.Partition), Tenant: row.Tenant, Shard: row.Shard,
		Blocks: row.Blocks, ObjectBytes: row.Bytes, Reason: reason.String(),
	}
}
