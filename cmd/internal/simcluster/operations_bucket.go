package simcluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file has a bucket that stays full until something is deleted, and objects that cannot be read.

// fillBucket makes room by deleting a tenant. The operator does not repeat a deletion that only lacks its record.
func (o *operation) fillBucket(ctx context.Context) error {
	t, m := o.tenant, o.model
	var d *datum
	m.locked(func() { d = t.send(0, time.Now().Truncate(time.Millisecond)) })
	block, err := o.upload(ctx, ulid.MustNewDefault(d.made), t.name, 1, 3, contentOf([]*datum{d}), "the last that fits")
	if err == nil {
		err = o.add(ctx, block)
	}
	if err != nil {
		return err
	}
	o.say("finds the bucket full")
	m.bucket.vague.Store(o.random.IntN(2) == 0)
	m.bucket.full.Store(true)
	defer m.bucket.full.Store(false)
	x := &deletion{target: target{tenant: t}, started: time.Now().Truncate(time.Millisecond)}
	m.locked(func() { t.deletions = append(t.deletions, x) })
	err = o.repeat(ctx, func(c *cluster) error {
		_, err := ask(ctx, c.tenants.DeleteTenant, &metastorev1.DeleteTenantRequest{TenantId: t.name})
		if err != nil && strings.Contains(err.Error(), "do not repeat the deletion") {
			return nil
		}
		return err
	})
	if err != nil {
		return err
	}
	deleted := o.deleted.Load()
	return o.repeat(ctx, func(*cluster) error {
		if m.bucket.has(objectOf(block)) && o.deleted.Load() < deleted+5 {
			return errors.New("too few objects are deleted to make room")
		}
		m.bucket.full.Store(false)
		records, err := backup.ReadRecords(ctx, o.objects)
		if x.recordedIn(records) {
			m.locked(func() { x.done = time.Now() })
			return nil
		}
		return errors.Join(err, errors.New("the deletion has no record"))
	})
}

// recordedIn reports whether a record covers the deletion.
func (x *deletion) recordedIn(records backup.Records) bool {
	for _, r := range records {
		d := r.Deletion
		covers := d != nil && d.Tenant == x.name && (d.Service == "" || d.Service == x.service) && (d.Whole() || d.Window == x.window)
		if covers && !d.Cutoff().Before(x.started) {
			return true
		}
	}
	return false
}

// readErrors are the ways in which a store withholds an object.
var readErrors = []error{
	fmt.Errorf("%w: %w: it is archived", objects.ErrRefused, objects.ErrUnreadable),
	objects.CauseDenied.Mark(fmt.Errorf("%w: it belongs to another account", objects.ErrRefused)),
	errors.New("its disk has failed"),
}

// withhold makes a few old objects unreadable, in one case of three, until the operator learns of them from a report, or
// the returned function is called. It spares a result whose sources are still in the bucket, because they would take
// its place, and it would then overlap them.
func (o *operation) withhold() (release func()) {
	if o.random == nil || o.random.IntN(3) > 0 {
		return func() {}
	}
	var old []string
	m := o.model
	m.locked(func() {
		for name, x := range m.objects {
			at, _ := blockobject.Parse(name)
			hasSource := slices.ContainsFunc(x.data.all(), func(d *datum) bool {
				return slices.ContainsFunc(d.objects, func(other *object) bool {
					return other != x && other.level <= x.level && m.bucket.has(other.name)
				})
			})
			if time.Since(at.ID.Timestamp()) > day/2 && m.bucket.has(name) && !hasSource {
				old = append(old, name)
			}
		}
	})
	slices.Sort(old)
	old = shuffled(o.random, old)[:min(len(old), 3)]
	for _, name := range old {
		m.touch(name, "becomes unreadable", nil)
		m.bucket.withhold(name, pick(o.random, readErrors))
	}
	return func() {
		for _, name := range old {
			m.bucket.withhold(name, nil)
		}
	}
}

// addReleased runs the rebuild that the remedy for unreadable objects names, if a report has had any.
func (o *operation) addReleased(ctx context.Context) error {
	if !o.released {
		return nil
	}
	return o.repeat(ctx, func(c *cluster) error {
		report, err := o.commands(c).Rebuild(ctx, o.scan(), recovery.RebuildOptions{Decisions: o.decisions})
		o.record(report)
		return err
	})
}
