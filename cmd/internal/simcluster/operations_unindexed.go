package simcluster

import (
	"context"
	"fmt"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/history"
)

// This file has segments that reach the bucket, but not the index. The index must get those whose pushes were
// acknowledged, and never those whose pushes were sent again.

// RuleStranded is broken by a tombstone for a segment that has the only copy of a profile which has not expired.
const RuleStranded Rule = "an unindexed segment stays until its profiles expire"

// strand loses the dead letter of an acknowledged segment, which may be weeks old. Its partition has another segment,
// which workers compact, so that retention finds an empty index shard. Minutes later a rebuild must add the segment.
func (o *operation) strand(ctx context.Context) error {
	m, shard := o.model, o.focus.Shard
	made := time.Now().Add(-pick(o.random, []time.Duration{0, 2 * day, 9 * day, 15 * day})).Truncate(time.Millisecond)
	var neighbour, steady, other *datum
	m.locked(func() {
		// The neighbour's tenant matters only if its data has expired. Otherwise it is one without a size limit, because a
		// limit passes over segments (TestSizeLimitWaitsForNoSegment), and RuleOldestFirst has no exception for that.
		owner := o.tenant
		if owner.approved == 0 || !m.pastPeriod(made, made, owner.approved) {
			owner = m.tenants[0]
		}
		neighbour, steady, other = owner.send(0, made), m.tenants[0].send(0, made), o.tenant.send(1, made)
	})
	for _, d := range []*datum{neighbour, steady} {
		m.steady.Add(history.Add{Datum: d.Datum, Call: m.offset(time.Now()), Return: history.Unknown})
	}
	data := []*datum{steady, other}
	segment, err := o.upload(ctx, ulid.MustNewDefault(made), "", shard, 0, contentOf(data), "its dead letter is lost")
	if err != nil {
		return err
	}
	m.bucket.backdate(objectOf(segment), made)
	if err := o.addOldSegment(ctx, shard, neighbour); err != nil {
		o.say("adds no neighbour: %v", err)
	}
	for end := time.Now().Add(2 * minAge); time.Now().Before(end) && sleep(ctx, o.scale.sweep); {
		covered, _ := o.live.Load().expired(ctx) // The next round covers the groups that do not respond.
		m.locked(func() {
			if name := objectOf(segment); covered[name] && len(steady.objects) == 1 {
				m.violate(RuleStranded, "a tombstone of retention covers "+name, nil, m.objects[name])
			}
		})
	}
	if err := o.rebuildSince(ctx, time.Time{}); err != nil {
		return err
	}
	m.touch(objectOf(segment), "must be in the rebuilt index", func(*object) { markStored(data) })
	return nil
}

// stalledSegments is enough for an alarm, if they were missing.
const stalledSegments = 12

// stall plays a bucket that stores segments, but responds after their writer has given up. Clients send the pushes again,
// perhaps with new ids or to another shard. A rebuild follows, in one case of two before workers have got the retries.
func (o *operation) stall(ctx context.Context) error {
	o.touched = 1 << o.tenant.lane
	if o.random.IntN(2) == 0 {
		o.workersStopped.Store(true)
		defer o.workersStopped.Store(false)
	}
	newID, retryShard := o.random.IntN(2) == 0, 1+o.random.Uint32N(shards)
	for range stalledSegments {
		if err := o.failAndRetry(ctx, newID, retryShard); err != nil {
			o.say("loses a retry: %v", err)
		}
	}
	sleep(ctx, minAge)
	return o.rebuildSince(ctx, time.Time{})
}

// failAndRetry uploads a segment with one push, and then adds one with its retry and with a new push.
func (o *operation) failAndRetry(ctx context.Context, newID bool, retryShard uint32) error {
	m, began := o.model, time.Now().Truncate(time.Millisecond)
	var first *datum
	m.locked(func() { first = o.tenant.send(o.random.IntN(services), began) })
	data := []*datum{first}
	if _, err := o.upload(ctx, ulid.MustNewDefault(began), "", o.focus.Shard, 0, contentOf(data), "its upload fails"); err != nil {
		return err
	}
	sleep(ctx, addTimeout)
	id := ulid.Make()
	m.locked(func() { data = []*datum{first.again(id.Timestamp(), newID), o.tenant.send(0, id.Timestamp())} })
	retry, err := o.upload(ctx, id, "", retryShard, 0, contentOf(data), fmt.Sprint(data))
	if err == nil {
		err = o.add(ctx, retry)
	}
	if err != nil {
		return err
	}
	m.acknowledge(retry, data)
	m.locked(func() { first.retried = !m.mayPrecedeRetry(began) })
	return nil
}

// judgeRetried checks that a query does not find the failed attempt of a push beside its retry. The slice holds the listed
// object of each of the tenant's profiles. The caller holds the model's lock.
func (m *model) judgeRetried(t *tenant, in []*object) {
	for _, d := range t.data {
		if !d.retried {
			continue
		}
		failed, retry := in[d.Serial], in[d.other.Serial]
		if failed != nil && retry != nil && !d.mayCountTwice(failed, retry) {
			detail := fmt.Sprintf("the failed attempt %s is in %s, although %s has its retry", d, failed.name, retry.name)
			m.violate(RuleOnce, detail, t, d.objects[0], failed, retry)
		}
	}
}
