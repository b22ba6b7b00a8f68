package importer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/migrate/pyroscopedb"
	"github.com/skerrydb/skerry/internal/patterns"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// expiringMax limits the entries requested from each group's retention plan.
const expiringMax = 10_000

// keepAdvice explains why a source may hold data that is past its retention period, and how to keep that data.
const keepAdvice = "Pyroscope up to 2.1 never ran retention unless -metastore.index.cleanup-interval was set; " +
	"to keep the expired data, give the nodes a longer -retention-period, or set per-tenant overrides in -runtime-config.file"

// announceExpired reports, before any block is added, how much of the source is already past its retention period.
// This is advice, so a failure is reported but does not fail the import.
func (i *Import) announceExpired(ctx context.Context) {
	periods, err := i.retentionPeriods(ctx)
	switch {
	case ctx.Err() != nil:
		return
	case err != nil:
		i.options.Note(fmt.Sprintf("cannot determine how much of the source is past its retention period: %v; see: skerry retention plan", err))
		return
	case periods == nil:
		i.options.Note("this cluster may remove imported data that is past its retention period, and will not ask for approval, " +
			"because the cluster is not yet in data format 8 (see: skerry upgrade status). " + keepAdvice)
		return
	}
	expired := i.countExpired(ctx, periods)
	if expired == 0 || ctx.Err() != nil {
		return
	}
	about := ""
	if periods.GetTruncated() {
		about = "about " // the list of periods was truncated, so the remaining tenants were counted with the default period
	}
	i.options.Note(fmt.Sprintf("%s%d of the %d blocks are already past their retention period: they are imported, and stay until you approve "+
		"their removal; see: skerry retention plan. %s", about, expired, i.report.Source.Blocks, keepAdvice))
}

// retentionPeriods returns the cluster's retention periods, or nil if some group would remove imported data without an approval.
func (i *Import) retentionPeriods(ctx context.Context) (*nodev1.RetentionPeriods, error) {
	// The full list of the tenants' periods is large, so ask all groups for a single entry, and only one group for the full list.
	all, err := call(ctx, i, i.cluster.Admin.PlanRetention, &adminv1.PlanRetentionRequest{Limit: 1, Tenant: patterns.NoTenant})
	if err != nil {
		return nil, err
	}
	if err := silent(all.GetGroups()); err != nil {
		return nil, err
	}
	for _, group := range all.GetGroups() {
		if group.GetPlan().GetPeriods() == nil {
			return nil, nil
		}
	}
	if len(all.GetGroups()) == 0 {
		return nil, errors.New("no group responded")
	}
	first := all.GetGroups()[0]
	if !first.GetPlan().GetPeriods().GetTruncated() {
		return first.GetPlan().GetPeriods(), nil
	}
	request := &adminv1.PlanRetentionRequest{GroupIds: []uint64{first.GetGroupId()}, Limit: expiringMax, Tenant: patterns.NoTenant}
	one, err := call(ctx, i, i.cluster.Admin.PlanRetention, request)
	if err != nil {
		return nil, err
	}
	if len(one.GetGroups()) == 0 {
		return nil, errors.New("no group responded")
	}
	return one.GetGroups()[0].GetPlan().GetPeriods(), silent(one.GetGroups())
}

// expiry applies the cluster's retention periods to the source's shards.
type expiry struct {
	now      time.Time
	grace    time.Duration
	fallback time.Duration
	own      map[string]time.Duration
	patterns patterns.Set
}

// past reports whether a tenant's data with the given end time is past the tenant's retention period.
func (e expiry) past(tenant string, ended time.Time) bool {
	period, overridden := e.own[tenant]
	if !overridden && e.patterns.For(tenant) == "" {
		period = e.fallback
	}
	return period > 0 && ended.Before(e.now.Add(-period))
}

// countExpired counts the blocks in those shards of the source whose data is all past its retention period.
func (i *Import) countExpired(ctx context.Context, periods *nodev1.RetentionPeriods) (blocks uint64) {
	e := expiry{now: time.Now(), grace: time.Duration(periods.GetGrace()), fallback: time.Duration(periods.GetDefaultPeriod()), own: map[string]time.Duration{}}
	e.patterns = patterns.Among(periods.GetPatterns())
	for _, own := range periods.GetTenants() {
		e.own[own.GetTenant()] = time.Duration(own.GetPeriod())
	}
	progress := i.step("check retention", 0)
	defer progress.end()
	for shard, err := range i.db.Shards() {
		if ctx.Err() != nil {
			break
		}
		if err == nil { // skip a damaged shard: the import's first step has already reported it
			blocks += i.expiredIn(shard, e)
			progress.add(1)
		}
	}
	return blocks
}

// expiredIn returns the number of blocks in a shard if all of them are past their period, and otherwise 0.
func (i *Import) expiredIn(shard *pyroscopedb.Shard, e expiry) (blocks uint64) {
	closed := shard.Start.Add(shard.Duration).Add(e.grace)
	for block, err := range shard.Blocks() {
		if err != nil || i.hasTombstone(shard.Place, block.GetId()) {
			continue
		}
		ended := time.UnixMilli(max(block.GetMaxTime(), closed.UnixMilli()))
		tenants := []string{block.TenantName()}
		if block.TenantName() == "" && len(block.GetDatasets()) > 0 {
			tenants = nil // a segment is kept until the data of all its tenants has expired
			for _, dataset := range block.GetDatasets() {
				tenants = append(tenants, block.StringAt(dataset.GetTenant()))
			}
		}
		for _, tenant := range tenants {
			if !e.past(tenant, ended) {
				return 0
			}
		}
		blocks++
	}
	return blocks
}

// expiring reports what retention will do with the imported data: what needs an approval, and what the next sweep removes. A
// failure here does not fail the import.
func (i *Import) expiring(ctx context.Context) {
	const slower = 60 // The plan reads every expired index shard.
	answer, err := callWithin(ctx, i, slower*i.options.CallTimeout, i.cluster.Admin.PlanRetention, &adminv1.PlanRetentionRequest{Limit: expiringMax})
	if err != nil {
		i.options.Note(fmt.Sprintf("cannot determine what retention is about to remove: %v; see: skerry retention plan", err))
		return
	}
	report := &i.report.Expiring
	for _, group := range answer.GetGroups() {
		report.Shards += group.GetPlan().GetMoreShards()
		report.Blocks += group.GetPlan().GetMoreBlocks()
		for _, verdict := range group.GetPlan().GetRemove() {
			report.Shards++
			report.Blocks += verdict.GetBlocks()
		}
		for _, question := range group.GetPlan().GetQuestions() {
			i.report.AwaitingApproval.Shards += question.GetIndexShards()
			i.report.AwaitingApproval.Blocks += question.GetBlocks()
		}
	}
	if report.Blocks > 0 {
		i.options.Note(fmt.Sprintf("retention is about to remove %d blocks: if the old metastore keeps them longer, stop the nodes now "+
			"and restart with a longer -retention-period or with the old metastore's -runtime-config.file; see: skerry retention plan", report.Blocks))
	}
}
