package simcluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
	"uuid"

	"github.com/oklog/ulid/v2"

	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// This file has the operation and the rules for size limits.

const (
	// These are the final sizes of profiles. A large one exceeds all small profiles of a tenant together, so the model's
	// upper bound of a size is close enough.
	smallProfile, largeProfile = 32, 2 << 20
	// nearLimit covers the small old blocks that stay above a size limit because they also have recent data.
	nearLimit = largeProfile / 32
	// finalLevel is the level from which compaction no longer shrinks a block.
	finalLevel = 3
	// A backlog has backlogSegments segments, which are spread over backlogLength.
	backlogSegments, backlogLength = 24, 12 * time.Hour
)

// bloat returns how many times larger a profile is at a level than at finalLevel. Each real block repeats the symbols,
// so Go profiles shrink to a fifteenth from level 1 on.
func bloat(level uint32) uint64 { return [...]uint64{15, 15, 2, 1}[min(level, finalLevel)] }

func (c content) padding() (bytes uint64) {
	for _, d := range c.all() {
		bytes += d.padding
	}
	return bytes
}

// raiseBound raises the bound of a tenant's final size. A large profile counts once, so a copy that Skerry counted would show.
func (t *tenant) raiseBound(idTime time.Time, bytes uint64) {
	t.bytes[idTime.Truncate(partition).UTC()] += bytes
}

// beyondLimit reports whether a datum's partition and the newer ones may exceed the size limit once they are
// fully compacted. The newest hours stay.
func (d *datum) beyondLimit() bool {
	if d.tenant.limit == 0 || d.tenant.unapproved || time.Since(d.push().made) < partition {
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
		if !missing || !d.bySize || d.due.IsZero() || d.mayBeGone() || m.mayPrecedeOlderBlocks(d) {
			continue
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

// enforceableLimits returns the size limits of the tenants that are in one group.
func (m *model) enforceableLimits(layout *clusterv1.RangeMap) map[*tenant]uint64 {
	limits := map[*tenant]uint64{}
	for _, t := range m.tenants {
		if groups, _ := layout.GroupsOf(t.name); len(groups) == 1 && m.limitOf(t) > 0 {
			limits[t] = m.limitOf(t)
		}
	}
	return limits
}

// judgeWhole reports a violation if only a rebalance can have split a tenant whose limit was enforceable before it.
func (m *model) judgeWhole(before map[*tenant]uint64, began time.Time, layout *clusterv1.RangeMap) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mayBeSplit(began) {
		return
	}
	for t, limit := range before {
		if groups, _ := layout.GroupsOf(t.name); len(groups) > 1 && t.limit == limit {
			m.violate(RuleWhole, fmt.Sprintf("%s is in the groups %v", t.name, groups), t)
		}
	}
}

// limitSize gives a tenant large old blocks, and a size limit that the older ones exceed. It approves what the plan asks
// for, and waits until the tenant is below its limit. A backlog may follow. The limit stays until the next undo.
func (o *operation) limitSize(ctx context.Context) error {
	m, t := o.model, o.tenant
	o.touched = 1 << t.lane
	if !m.hadLargeProfiles(t) && o.random.IntN(3) == 0 {
		return o.neverApprove(ctx, t)
	}
	m.endRefusal(t)
	orphan, err := o.addWithOrphan(ctx, t, 9*day)
	if err == nil {
		err = o.addLarge(ctx, t, 9*day, 6*day, 4*day, 2*day)
	}
	if err != nil {
		return errors.New(err.Error()) // Faults may keep an add from succeeding, which is no violation.
	}
	blocks, err := o.queryBlocks(ctx, t)
	if err != nil {
		return err
	}
	limit := finalSize(blocks, m.start.Add(-4*day).Truncate(partition))
	limit += pick(o.random, []uint64{largeProfile / 2, largeProfile / 100}) // The tenant soon outgrows the lower one.
	o.setLimit(t, limit)
	o.linger(ctx, 20*time.Second)
	err = await(ctx, operationTimeout+8*o.scale.sweep+o.scale.compactionTime(), func() error {
		if err := o.enforceLimit(ctx, t, 0); err != nil {
			return errors.Join(err, o.rewritten(ctx)) // A limit waits for rewrites, which may have stopped.
		}
		return o.collects(ctx, t, orphan)
	})
	if err != nil {
		return err
	}
	if o.random.IntN(2) == 0 {
		err = o.purge(ctx, t)
	}
	if o.random.IntN(3) > 0 {
		o.backlog(ctx, t, pick(o.random, []uint64{largeProfile / 4, largeProfile * 3 / 4})) // Only the first may fit.
	}
	return err
}

// addLarge adds a fully compacted block with a large profile for each age.
func (o *operation) addLarge(ctx context.Context, t *tenant, ages ...time.Duration) error {
	for _, age := range ages {
		data := o.model.sentBefore(t, age)
		o.model.enlarge(data[0], largeProfile)
		if err := o.addPast(ctx, t, 1+o.random.Uint32N(shards), data); err != nil {
			return err
		}
	}
	return nil
}

// addWithOrphan adds an old block, and returns its last source, which a worker has failed to delete.
func (o *operation) addWithOrphan(ctx context.Context, t *tenant, age time.Duration) (*metastorev1.BlockMeta, error) {
	first := o.model.sentBefore(t, age+time.Minute)
	last := o.model.sentBefore(t, age)
	if err := o.addPast(ctx, t, 1, append(first, last...)); err != nil {
		return nil, err
	}
	return o.uploadPast(ctx, t, 1, 2, last)
}

// collects returns an error if a size limit has emptied an orphan's folder up to its partition, but no tombstone covers it.
func (o *operation) collects(ctx context.Context, t *tenant, orphan *metastorev1.BlockMeta) error {
	blocks, err := o.queryBlocks(ctx, t)
	end := ulid.MustParse(orphan.Id).Timestamp().Truncate(partition).Add(partition)
	waits := slices.ContainsFunc(blocks, func(block *metastorev1.BlockMeta) bool {
		return block.Shard == orphan.Shard && ulid.MustParse(block.Id).Timestamp().Before(end)
	})
	m, name := o.model, objectOf(orphan)
	m.locked(func() { waits = waits || m.mayKeepOrphan(m.objects[name], o.began) })
	if err != nil || waits {
		return err
	}
	covered, err := o.live.Load().expired(ctx)
	if !covered[name] && m.bucket.has(name) {
		return errors.Join(err, fmt.Errorf("the partition of the orphaned %s is removed, but no tombstone covers it", name))
	}
	return nil
}

// backlog stops the workers, and leaves them hours of a tenant's segments with the given final size. The segments are
// back-dated, because hours of simulated time would take minutes.
func (o *operation) backlog(ctx context.Context, t *tenant, bytes uint64) {
	o.workersStopped.Store(true)
	defer o.workersStopped.Store(false)
	o.say("leaves a backlog of %s that shrinks to %d bytes", t.name, bytes)
	first := time.Now().Add(-backlogLength).Truncate(time.Millisecond)
	for i := range backlogSegments {
		var d *datum
		o.model.locked(func() { d = t.send(0, first.Add(time.Duration(i)*backlogLength/backlogSegments)) })
		o.model.enlarge(d, bytes/backlogSegments)
		if err := o.addOldSegment(ctx, 1+uint32(i%shards), d); err != nil {
			o.say("leaves a shorter backlog: %v", err)
			break
		}
	}
	o.linger(ctx, 30*time.Second)
}

// addOldSegment adds a segment as if that had happened when its profile was made. So it leaves no dead letter.
func (s *simulation) addOldSegment(ctx context.Context, shard uint32, d *datum) error {
	data := []*datum{d}
	segment, err := s.upload(ctx, ulid.MustNewDefault(d.made), "", shard, 0, contentOf(data), d.String())
	if err != nil {
		return err
	}
	s.model.bucket.backdate(objectOf(segment), d.made)
	if err = await(ctx, time.Minute, func() error { return s.add(ctx, segment) }); err == nil {
		s.model.acknowledge(segment, data)
	}
	return err
}

// enlarge gives a profile that is not yet written its final size.
func (m *model) enlarge(d *datum, bytes uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d.padding = bytes
	d.tenant.raiseBound(d.made, bytes)
	m.noteAllDue(d.tenant)
}

func (o *operation) setLimit(t *tenant, limit uint64) {
	o.model.locked(func() {
		o.model.noteAllDue(t)
		t.limit = limit
		o.model.noteAllDue(t)
	})
	o.say("limits %s to %d bytes", t.name, limit)
}

func (m *model) limitOf(t *tenant) (limit uint64) {
	m.locked(func() { limit = t.limit })
	return limit
}

func (m *model) noteAllDue(t *tenant) {
	for _, d := range t.data {
		m.noteDue(d)
	}
}

// finalSize returns the size to which compaction will shrink the blocks in the partitions from a time on. It leaves out
// segments that tenants share.
func finalSize(blocks []*metastorev1.BlockMeta, since time.Time) (bytes uint64) {
	for _, block := range blocks {
		isOwn := block.CompactionLevel > 0 || block.Size > nearLimit
		if isOwn && !ulid.MustParse(block.Id).Timestamp().Before(since) {
			bytes += block.Size / bloat(block.CompactionLevel)
		}
	}
	return bytes
}

// withinLimit returns an error if a tenant's final size exceeds its limit by more than a tolerance. It does not count
// the part of the excess for which the newest hours would have to go.
func (s *simulation) withinLimit(ctx context.Context, t *tenant, tolerance uint64) error {
	blocks, err := s.queryBlocks(ctx, t)
	size, limit := finalSize(blocks, time.Time{}), s.model.limitOf(t)
	old := slices.DeleteFunc(blocks, mayOutlastLimit)
	if size > limit+tolerance && finalSize(old, time.Time{}) > tolerance {
		return &unmet{rule: RuleNearLimit, detail: fmt.Sprintf("%s keeps %d bytes, with a limit of %d", t.name, size, limit)}
	}
	return err
}

// enforceLimit approves what a tenant's size limit asks for. It is like withinLimit if the cluster can enforce the limit.
func (s *simulation) enforceLimit(ctx context.Context, t *tenant, tolerance uint64) error {
	enforced, err := s.live.Load().approveSize(ctx, t)
	if !enforced {
		return nil
	}
	if above := s.withinLimit(ctx, t, tolerance+s.awaitingMerges(ctx, t)); above != nil {
		return errors.Join(above, err)
	}
	return nil
}

// limitsHold returns an error until each tenant with a size limit is near it, or below.
func (s *simulation) limitsHold() (err error) {
	for _, t := range s.model.tenants {
		s.model.endRefusal(t)
		if s.model.limitOf(t) > 0 {
			err = errors.Join(err, s.enforceLimit(s.life, t, nearLimit))
		}
	}
	return err
}

// showPlan runs skerry retention plan, and returns the command that approves it for all tenants with size limits.
func (c *cluster) showPlan(ctx context.Context) (approve func() error, err error) {
	id := uuid.New().String()
	plans, err := ask(ctx, c.admin.PlanRetention, &adminv1.PlanRetentionRequest{ByTenant: true, PlanId: id})
	return func() error {
		response, err := ask(ctx, c.admin.ApproveRetention, &adminv1.ApproveRetentionRequest{PlanId: id})
		return errors.Join(err, groupErrors(response.GetGroups()))
	}, errors.Join(err, groupErrors(plans.GetGroups()))
}

// approveSize approves what a tenant's size limit asks for, by itself or together with those of all other tenants. It
// reports whether the cluster can enforce the limit.
func (c *cluster) approveSize(ctx context.Context, t *tenant) (enforced bool, err error) {
	plans, err := ask(ctx, c.admin.PlanRetention, &adminv1.PlanRetentionRequest{ByTenant: true, Tenant: t.name})
	for _, g := range plans.GetGroups() {
		for _, sum := range g.GetPlan().GetTenants() {
			if mayExceedLimit(sum.Stays) {
				return false, nil
			}
		}
		for _, q := range g.GetPlan().GetQuestions() {
			switch {
			case q.Blocks == 0 && !mayAskForNothing(q.Reason):
				c.model.locked(func() { c.model.violate(RuleCommand, fmt.Sprintf("the request %v is for nothing", q), t) })
			case q.SizeLimit == 0:
			case rand.N(2) == 0 && !c.model.anyUnapproved():
				approve, failed := c.showPlan(ctx)
				err = errors.Join(err, failed, approve())
			default:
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
