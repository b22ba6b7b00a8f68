package compactor

import (
	"cmp"
	"context"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/planner/schedule"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/kept"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/planview"
	"github.com/skerrydb/skerry/statemachine"
)

// This file connects a group's polls to package crashes.

// findLosses notes the workers whose leases have expired. It must precede each decision, which may reassign their jobs.
func (p *polls) findLosses(v statemachine.View) error {
	owned := func(job string) bool { return OwnsJobs(v, []schedule.Update{{Name: job}}) == nil }
	return p.lost.Sweep(planview.Of(v), owned, p.group.LogTime(v), time.Now(), func(worker string, jobs []string) {
		p.log.Warn("a compaction-worker has stopped reporting its jobs, which will be retried; see its log",
			zap.String("worker", worker), zap.Int("jobs", len(jobs)), zap.String("first", slices.Min(jobs)))
		loops.Wake(p.lossesChanged)
	})
}

// inheritLosses reads the losses that earlier leaders have kept.
func (p *polls) inheritLosses(v statemachine.View) error {
	stored, err := v.KeptScan(statemachine.LossScan)
	list := &nodev1.NodeReport{}
	if err = cmp.Or(err, list.UnmarshalVT(stored)); err == nil {
		p.lost.Inherit(list.Losses)
	}
	return err
}

// keepLosses stores the losses for the next leader. It proposes nothing unless they have changed.
func (p *polls) keepLosses(ctx context.Context) error {
	encoded, err := (&nodev1.NodeReport{Losses: p.lost.Bequest(time.Now())}).MarshalVT()
	if err != nil || !p.options.Cluster.Supports(clusterv1.FeatureKeptScans) {
		return err
	}
	propose := func(c groups.Command) (*raftlogv1.Result, error) { return p.options.Groups.Propose(ctx, p.group, c) }
	return kept.Group{Inspect: p.group.Inspect, Propose: propose}.Store(statemachine.LossScan, 0, encoded)
}

// ReportLosses adds the losses of the groups that the node leads to its report.
func (c *Compactor) ReportLosses(report *nodev1.NodeReport) {
	for _, found := range c.polls.Range {
		lost := &found.(*polls).lost
		losses, _ := lost.Losses(time.Now())
		report.Losses = append(report.Losses, slices.DeleteFunc(losses, (*nodev1.Loss).GetPending)...)
		report.HalvedForWorker = cmp.Or(report.HalvedForWorker, lost.HalvedFor(time.Now()))
	}
}

// MergeSourcesMax returns the limit on the sources of a group's merges, or 0 for none.
func (c *Compactor) MergeSourcesMax(group uint64) int {
	found, runs := c.polls.Load(group)
	if !runs {
		return 0
	}
	return found.(*polls).lost.SourcesMax("", 0, compaction.MergeLevel)
}
