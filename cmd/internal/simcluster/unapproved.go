package simcluster

import (
	"context"
	"errors"
	"slices"
	"time"
)

// This file has the operator who sets a size limit, and never approves what it asks for.

// hadLargeProfiles reports whether an earlier operation has given the tenant large profiles.
func (m *model) hadLargeProfiles(t *tenant) (had bool) {
	m.locked(func() { had = slices.ContainsFunc(t.data, func(d *datum) bool { return d.padding > 0 }) })
	return had
}

// exceedUnapproved gives a tenant six large blocks, two of them recent, and a limit that two fit into. However many of
// them other operations remove, small profiles cannot carry the tenant across that limit. So nothing may be removed for
// it until endRefusal, and RuleKept checks that.
func (o *operation) exceedUnapproved(ctx context.Context, t *tenant) error {
	if err := o.addLarge(ctx, t, 9*day, 6*day, 4*day, 2*day, 13*time.Hour, time.Hour); err != nil {
		return errors.New(err.Error()) // Faults may keep an add from succeeding, which is no violation.
	}
	o.model.locked(func() { t.unapproved = true })
	o.setLimit(t, 3*largeProfile-largeProfile/8)
	o.say("will not approve")
	sleep(ctx, 3*o.scale.sweep)
	return nil
}

// neverApprove leaves a request for approval open, and mostly deletes a service instead. Only service-0 is large.
func (o *operation) neverApprove(ctx context.Context, t *tenant) error {
	err := o.exceedUnapproved(ctx, t)
	service := pick(o.random, []string{"", "service-0", "service-0", "service-1"})
	if err != nil || service == "" {
		return err
	}
	return o.delete(ctx, target{tenant: t, service: service})
}

// endRefusal lets operators approve a tenant's removals again.
func (m *model) endRefusal(t *tenant) {
	m.locked(func() {
		t.unapproved = false
		m.noteAllDue(t)
	})
}

// anyUnapproved reports whether the approval of a whole plan would cover a tenant that must not get one.
func (m *model) anyUnapproved() (found bool) {
	m.locked(func() { found = slices.ContainsFunc(m.tenants, func(t *tenant) bool { return t.unapproved }) })
	return found
}
