package simcluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/repair"
	"github.com/skerrydb/skerry/planner/retention"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// This file has the operations that pause compaction, remove data, or bring it back.

// minAge is the default -min-age of scans.
const minAge = time.Minute

func (o *operation) linger(ctx context.Context, longest time.Duration) {
	sleep(ctx, time.Duration(o.random.Int64N(int64(longest))))
}

func (c *cluster) controlCompaction(ctx context.Context, action nodev1.ControlCompactionRequest_Action) error {
	response, err := ask(ctx, c.admin.ControlCompaction, &adminv1.ControlCompactionRequest{Action: action})
	return errors.Join(err, groupErrors(response.GetGroups()))
}

func (o *operation) pause(ctx context.Context) error {
	if o.longQueues.Load() == 0 { // The pause keeps the queue long for other operations. More piles would only slow the run.
		defer o.pileUp(ctx, o.tenant)()
	}
	o.model.locked(func() { o.pausing = time.Now() })
	err := o.repeat(ctx, func(c *cluster) error { return c.controlCompaction(ctx, nodev1.ControlCompactionRequest_ACTION_PAUSE) })
	if err != nil {
		return err
	}
	o.model.locked(func() { o.model.paused = time.Now() })
	o.say("holds")
	o.linger(ctx, 90*time.Second)
	o.model.locked(func() { o.pausing, o.model.paused = time.Time{}, time.Time{} })
	return o.resume(ctx)
}

// resume resumes compaction, unless another operator wants it paused.
func (o *operation) resume(ctx context.Context) error {
	return o.repeat(ctx, func(c *cluster) error {
		wanted := false
		if o.model.locked(func() { wanted = !o.pausing.IsZero() }); wanted {
			return nil
		}
		defer o.model.locked(func() { o.model.paused = time.Time{} }) // This resume may have ended a concurrent pause.
		return c.controlCompaction(ctx, nodev1.ControlCompactionRequest_ACTION_RESUME)
	})
}

// periods returns the retention periods and size limits of the nodes' settings.
func (m *model) periods() (retention.Periods, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	periods := retention.Periods{Default: 14 * day, Overrides: map[string]time.Duration{}, Bytes: map[string]uint64{}}
	for _, t := range m.tenants {
		periods.Overrides[t.name] = t.period
		periods.Bytes[t.name] = t.limit
	}
	return periods, nil
}

// expire gives a tenant a retention period that needs an approval, approves it, and waits until the expired blocks are gone.
func (o *operation) expire(ctx context.Context) error {
	t, period := o.tenant, 20*time.Second+time.Duration(o.number)*time.Millisecond // The period is unique, so it needs a new approval.
	o.touched = 1 << t.lane
	o.model.locked(func() { t.period = period })
	o.linger(ctx, 20*time.Second)
	o.model.locked(func() { t.approved = 20 * time.Second })
	o.say("approves %s for %s", period, t.name)
	return await(ctx, operationTimeout+8*o.scale.sweep, func() error {
		err := o.live.Load().approvePeriod(ctx, t, period)
		blocks, queryErr := o.queryBlocks(ctx, t)
		for _, block := range blocks {
			if block.CompactionLevel > 0 && o.model.pastPeriod(ulid.MustParse(block.Id).Timestamp(), time.UnixMilli(block.MaxTime), period) {
				return errors.Join(err, fmt.Errorf("%s has expired, and is still listed", objectOf(block)))
			}
		}
		return queryErr
	})
}

func (c *cluster) approvePeriod(ctx context.Context, t *tenant, period time.Duration) error {
	until := time.Now().Add(-period).Truncate(10 * time.Second)
	approval := &raftlogv1.RetentionApproval{Tenant: t.name, Period: int64(period), Until: until.UnixNano()}
	response, err := ask(ctx, c.admin.ApproveRetention, &adminv1.ApproveRetentionRequest{Approval: approval})
	return errors.Join(err, groupErrors(response.GetGroups()))
}

// undo is for all tenants, or in one case of two only for the operation's tenant, if the data format allows that.
func (o *operation) undo(ctx context.Context) error {
	state, _ := o.live.Load().state(ctx) // Without a response the undo is for all tenants.
	if state.GetMap().GetCluster().Supports(clusterv1.FeatureTenantUndo) && o.random.IntN(2) == 0 {
		return o.undoFor(ctx, o.tenant)
	}
	return o.undoFor(ctx, nil)
}

// undoFor turns retention off for a tenant, or for all if it is nil, and brings back the blocks that retention has
// removed in the last half hour.
func (o *operation) undoFor(ctx context.Context, only *tenant) error {
	m, tenants, scan := o.model, o.model.tenants, o.scan()
	if only != nil {
		tenants = []*tenant{only}
		scan.Tenant = only.name
		o.say("is only for %s", only.name)
	}
	eachDatum := func(change func(*datum)) {
		for _, t := range tenants {
			for _, d := range t.data {
				change(d)
			}
		}
	}
	m.locked(func() {
		eachDatum(m.noteDue)
		for _, t := range tenants {
			t.period, t.approved = 0, 0
			t.limit = 0
		}
	})
	sleep(ctx, commandTimeout) // A sweep with the old periods may still be under way.
	defer m.begin(&m.readds)()
	defer m.begin(&m.undos)()
	since := time.Now().Add(-30 * time.Minute)
	err := o.repeat(ctx, func(c *cluster) error {
		report, err := repair.UndoRetention(ctx, o.commands(c), repair.UndoOptions{
			Since: since, Tenant: scan.Tenant, Overlapping: o.decisions.Overlapping,
			Scan: func() (recovery.Scan, error) { return scan, nil },
		})
		o.record(report)
		o.forbid(report, RuleRemoved, func(f rebuild.Finding) bool {
			added := m.objects[f.Object]
			return only != nil && f.Verdict == rebuild.Added && added.level > 0 && added.data.all()[0].tenant != only
		})
		return err
	})
	if err != nil {
		return err
	}
	m.locked(func() {
		eachDatum(func(d *datum) {
			if m.undoable(d, since.Add(2*o.scale.query)) && !d.stored.IsZero() {
				d.due, d.expired, d.stored = time.Time{}, time.Time{}, time.Now()
			}
		})
	})
	return nil
}

func (o *operation) deleteTenant(ctx context.Context) error {
	o.touched = 1 << o.tenant.lane
	if o.random.IntN(4) == 0 {
		o.model.locked(func() { o.tenant.silentUntil = time.Now().Add(time.Minute) })
	}
	o.interrupts = o.random.IntN(3) == 0
	return o.delete(ctx, target{tenant: o.tenant})
}

func (o *operation) delete(ctx context.Context, t target) error {
	x := &deletion{target: t, started: time.Now().Truncate(time.Millisecond)}
	o.model.startDeletion(x)
	if o.interrupts {
		if finished, err := o.interruptDeletion(ctx, x); finished || err != nil {
			o.model.locked(func() { x.done = time.Now() })
			o.say("finds the deletion of %s %s finished", t.name, t.service)
			return err
		}
	}
	mayApply := false
	return o.repeat(ctx, func(c *cluster) error {
		call, unknown := time.Now(), false
		var err error
		if t.service == "" {
			_, err = ask(ctx, c.tenants.DeleteTenant, &metastorev1.DeleteTenantRequest{TenantId: t.name})
		} else {
			unknown, err = o.sendServiceDeletion(ctx, c, t)
		}
		if err != nil {
			mayApply = mayApply || status.Code(err) != codes.InvalidArgument // Only a refusal is certain to have deleted nothing.
			return err
		}
		if unknown && !mayApply {
			o.model.locked(func() { t.deletions = slices.DeleteFunc(t.deletions, func(y *deletion) bool { return y == x }) })
			return nil
		}
		// A deletion during a switch of metastores is certain only once it has been repeated afterwards (switching.md).
		o.model.locked(func() {
			if o.model.switches.since(call) {
				err = errors.New("a switch of metastores is under way")
			} else {
				x.done, x.forgotten = time.Now(), unknown
			}
		})
		if err != nil {
			o.awaitSwitch(ctx)
			return err
		}
		o.say("has deleted %s %s", t.name, t.service)
		return nil
	})
}

// deadLetters makes writers leave dead letters instead of adding segments for a while, and then runs skerry dlq retry.
func (o *operation) deadLetters(ctx context.Context) error {
	o.lettersOnly.Add(1)
	o.linger(ctx, 8*o.scale.segment)
	o.lettersOnly.Add(-1)
	return o.repeat(ctx, func(c *cluster) error {
		_, err := ask(ctx, c.admin.RetryDLQ, &adminv1.RetryDLQRequest{Retry: &nodev1.RetryDLQRequest{All: true}})
		return err
	})
}

func (o *operation) scan() recovery.Scan {
	return recovery.Scan{Bucket: o.objects, MinAge: minAge, Concurrency: recovery.DefaultConcurrency, Listed: math.MaxInt32}
}

// rebuild scans the whole bucket or its newer part.
func (o *operation) rebuild(ctx context.Context) error {
	var since time.Time
	if o.random.IntN(3) == 0 {
		since = time.Now().Add(-time.Duration(o.random.Int64N(int64(10 * time.Minute))))
	}
	return o.rebuildSince(ctx, since)
}

// rebuildSince must not add a block that retention has removed, unless that was undone.
func (o *operation) rebuildSince(ctx context.Context, since time.Time) error {
	m, scan := o.model, o.scan()
	scan.Since = since
	defer m.begin(&m.readds)()
	defer o.withhold()()
	return o.repeat(ctx, func(c *cluster) error {
		call := time.Now()
		expired, err := c.expired(ctx)
		if err != nil {
			return err
		}
		report, err := o.commands(c).Rebuild(ctx, scan, recovery.RebuildOptions{Decisions: o.decisions})
		o.record(report)
		o.forbid(report, RuleRemoved, func(f rebuild.Finding) bool {
			return f.Verdict == rebuild.Added && expired[f.Object] && !m.mayLoseTombstones(call)
		})
		return err
	})
}

// forbid reports a violation for the findings that a function selects. The function runs under the model's lock.
func (o *operation) forbid(report *recovery.ScanReport, rule Rule, wrong func(rebuild.Finding) bool) {
	if report == nil {
		return
	}
	o.model.locked(func() {
		for _, f := range report.Findings {
			if wrong(f) {
				o.model.violate(rule, fmt.Sprintf("%s reports %v", o.name, f), nil, o.model.objects[f.Object])
			}
		}
	})
}

// check runs skerry check objects. It accepts a failure for findings that the command only reports, such as the object of a segment
// whose writer gave up.
func (o *operation) check(ctx context.Context, c *cluster, options recovery.CheckOptions) (*recovery.ScanReport, error) {
	call := time.Now()
	report, err := o.commands(c).CheckObjects(ctx, o.scan(), options)
	o.record(report)
	o.forbid(report, RuleCommand, func(f rebuild.Finding) bool {
		return slices.Contains([]rebuild.Verdict{rebuild.Absent, rebuild.Dropped, rebuild.Damaged}, f.Verdict) &&
			!o.model.incomplete(call) && !o.model.objects[f.Object].mayBeAbsent()
	})
	if errors.Is(err, recovery.ErrProblems) {
		return report, nil
	}
	return report, err
}

// repair adds a second copy of a fully compacted block if there is one, as a careless import would, and runs check objects -repair.
func (o *operation) repair(ctx context.Context) error {
	t, level := o.model.tenants[0], uint32(len(o.scale.compaction.Compaction.Levels))
	blocks, _ := o.queryBlocks(ctx, t) // Without a response there is nothing to copy.
	blocks = slices.DeleteFunc(blocks, func(b *metastorev1.BlockMeta) bool { return b.CompactionLevel < level })
	var twins []string
	if len(blocks) > 0 && o.random.IntN(2) == 0 {
		original := pick(o.random, blocks)
		id := resultID([]string{original.Id}, o.number)
		twin, err := o.upload(ctx, id, t.name, original.Shard, level, contentOf(o.model.dataOf(original)), "a copy of "+original.Id)
		o.model.touch(objectOf(twin), "is a twin", func(x *object) { x.twin = true })
		if err == nil && o.add(ctx, twin) == nil {
			twins = []string{original.Id, twin.Id}
			sleep(ctx, minAge)
		}
	}
	return o.repeat(ctx, func(c *cluster) error {
		if _, err := o.check(ctx, c, recovery.CheckOptions{Repair: true}); err != nil {
			return err
		}
		blocks, err := o.queryBlocks(ctx, t)
		if len(slices.DeleteFunc(blocks, func(b *metastorev1.BlockMeta) bool { return !slices.Contains(twins, b.Id) })) > 1 {
			return fmt.Errorf("both of %v are still listed", twins)
		}
		return err
	})
}

// deleteLeftovers runs check objects -delete-leftovers. The objects that it names must be gone in the end.
func (o *operation) deleteLeftovers(ctx context.Context) error {
	defer o.withhold()()
	return o.repeat(ctx, func(c *cluster) error {
		report, err := o.check(ctx, c, recovery.CheckOptions{DeleteLeftovers: true})
		if err != nil {
			return err
		}
		for _, f := range report.Findings {
			if f.Verdict == rebuild.Superfluous {
				o.model.touch(f.Object, "must be deleted", func(leftover *object) { leftover.owed = o.began })
			}
		}
		return nil
	})
}
