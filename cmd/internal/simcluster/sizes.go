package simcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// This file has the operation and the rules for size limits.

// largeProfile exceeds all small profiles of a tenant together, so the model's upper bound of a size is close enough.
const largeProfile = 2 << 20

func (c content) padding() (bytes uint64) {
	for _, d := range c.all() {
		bytes += d.padding
	}
	return bytes
}

// mayStore raises the bound of a tenant's size. A large profile counts once, so a copy that Skerry counted would show.
func (t *tenant) mayStore(idTime time.Time, bytes uint64) {
	t.bytes[idTime.Truncate(partition).UTC()] += bytes
}

// beyondLimit reports whether a datum's partition and the newer ones may exceed the size limit. The newest hours stay.
func (d *datum) beyondLimit() bool {
	if d.tenant.limit == 0 || time.Since(d.push().made) < partition {
		return false
	}
	var newer uint64
	for start, bytes := range d.tenant.bytes {
		if start.Add(partition).After(d.oldest) {
			newer += bytes
		}
	}
	return newer > d.tenant.limit
}

// judgeOrder reports a violation if only a size limit explains why a datum is missing, while an older block is listed.
func (m *model) judgeOrder(t *tenant, call time.Time, blocks []*metastorev1.BlockMeta, in []*object) {
	for _, d := range t.data {
		missing := in[d.Serial] == nil && !d.stored.IsZero() && d.stored.Before(call)
		if !missing || !d.bySize || d.due.IsZero() || d.givenUp || d.mayBeDeleted() {
			continue
		}
		if m.readds.since(d.due) || m.restores.since(d.due) || m.switches.since(d.due) || t.period != firstPeriod && t.period != 0 {
			continue // Older blocks may have come back, or retention by time has removed the datum.
		}
		for _, block := range blocks {
			o := m.objects[objectOf(block)]
			cameLater := slices.ContainsFunc(o.data.all(), func(x *datum) bool { return x.stored.IsZero() || !x.stored.Before(d.due) })
			if !cameLater && time.UnixMilli(block.MaxTime).Before(d.oldest.Truncate(partition)) {
				m.violate(RuleOldestFirst, fmt.Sprintf("%s is gone, but the older %s is listed", d, o.name), t, d.objects...)
			}
		}
	}
}

// limitSize gives a tenant large old blocks, and a size limit that the older ones exceed. It approves what the plan asks
// for, and waits until the tenant is below its limit. The limit stays until the next undo.
func (o *operation) limitSize(ctx context.Context) error {
	m, t := o.model, o.tenant
	o.touched = 1 << t.lane
	for _, age := range []time.Duration{9 * day, 6 * day, 4 * day, 2 * day} {
		data := m.sentBefore(t, age)
		m.locked(func() {
			data[0].padding = largeProfile
			t.mayStore(data[0].made, largeProfile)
			m.noteAllDue(t)
		})
		if err := o.addPast(ctx, t, 1+o.random.Uint32N(shards), data); err != nil {
			return errors.New(err.Error()) // Faults may keep an add from succeeding, which is no violation.
		}
	}
	limit, err := o.sizeSince(ctx, t, m.start.Add(-4*day).Truncate(partition))
	if err != nil {
		return err
	}
	limit += pick(o.random, []uint64{largeProfile / 2, largeProfile / 100}) // The tenant soon outgrows the lower one.
	m.locked(func() {
		m.noteAllDue(t)
		t.limit = limit
		m.noteAllDue(t)
	})
	o.say("limits %s to %d bytes", t.name, limit)
	o.linger(ctx, 20*time.Second)
	err = await(ctx, operationTimeout+8*o.scale.sweep, func() error {
		enforced, err := o.live.Load().approveSize(ctx, t)
		size, queryErr := o.sizeSince(ctx, t, time.Time{})
		if size > limit && enforced {
			return errors.Join(err, fmt.Errorf("%s still has %d bytes", t.name, size))
		}
		return queryErr
	})
	if err != nil || o.random.IntN(2) == 0 {
		return err
	}
	return o.purge(ctx, t)
}

func (m *model) noteAllDue(t *tenant) {
	for _, d := range t.data {
		m.noteDue(d)
	}
}

// sizeSince returns the size of a tenant's listed blocks in the partitions from a time on.
func (o *operation) sizeSince(ctx context.Context, t *tenant, since time.Time) (bytes uint64, err error) {
	blocks, err := o.queryBlocks(ctx, t)
	for _, block := range blocks {
		if block.CompactionLevel > 0 && !ulid.MustParse(block.Id).Timestamp().Before(since) {
			bytes += block.Size
		}
	}
	return bytes, err
}

// approveSize answers the plan's questions about a tenant's size. It reports whether the cluster can enforce the limit.
func (c *cluster) approveSize(ctx context.Context, t *tenant) (enforced bool, err error) {
	plans, err := ask(ctx, c.admin.PlanRetention, &adminv1.PlanRetentionRequest{ByTenant: true, Tenant: t.name})
	for _, g := range plans.GetGroups() {
		for _, sum := range g.GetPlan().GetTenants() {
			if strings.Contains(sum.Stays, "several groups") || strings.Contains(sum.Stays, "needs data format") {
				return false, nil
			}
		}
		for _, q := range g.GetPlan().GetQuestions() {
			if q.SizeLimit > 0 {
				approval := &raftlogv1.RetentionApproval{Tenant: t.name, Until: q.Until}
				request := &adminv1.ApproveRetentionRequest{Approval: approval, SizeLimit: q.SizeLimit}
				response, failed := ask(ctx, c.admin.ApproveRetention, request)
				err = errors.Join(err, failed, groupErrors(response.GetGroups()))
			}
		}
	}
	return true, err
}

// purge gives up the undo for a tenant. From then on, the bucket may lose each object that retention may have removed.
func (o *operation) purge(ctx context.Context, t *tenant) error {
	if state, err := o.live.Load().state(ctx); err != nil || !state.GetMap().GetCluster().Supports(clusterv1.FeaturePurge) {
		return err
	}
	giveUp := func() {
		o.model.noteAllDue(t)
		for _, d := range t.data {
			for _, x := range d.objects {
				if !d.due.IsZero() && x.level > 0 {
					x.lose()
				}
			}
		}
	}
	o.model.locked(giveUp)
	defer o.model.locked(giveUp)
	response, err := ask(ctx, o.live.Load().admin.PurgeRetained, &nodev1.PurgeRetainedRequest{Tenant: t.name})
	return errors.Join(err, groupErrors(response.GetGroups()))
}
