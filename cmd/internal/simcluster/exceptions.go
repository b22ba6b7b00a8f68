package simcluster

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/shardgroup/backup"
)

// This file has all exceptions to the model's rules. The manual states each of them, on the page that its comment names.

// incomplete reports whether a query overlapped a restore or recovery. Results are incomplete until the index has caught up with the
// bucket (recovery.md).
func (m *model) incomplete(call time.Time) bool { return m.restores.since(call) }

// mayLag reports whether a query may have gone to a mirror's target before the profile was copied there (switching.md).
func (m *model) mayLag(d *datum, call time.Time) bool {
	return m.rollovers.since(call) && !d.stored.Before(m.synced)
}

// forgetDeletions marks the completed deletions of tenants, or with ofServices those of services, as forgotten, because a switch of
// metastores does not copy them. It returns the tenants or services that must be deleted again (switching.md).
func (m *model) forgetDeletions(ofServices bool) (again []target) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, t := range m.tenants {
		for _, x := range t.deletions {
			if !x.done.IsZero() && (x.service != "") == ofServices {
				x.forgotten, again = true, append(again, x.target)
			}
		}
	}
	return slices.Compact(again)
}

// mayBeDeleted reports whether a profile was sent before a deletion of its tenant or service had succeeded. Only data that arrives
// after the deletion is sure to be kept (compaction.md).
func (d *datum) mayBeDeleted() bool {
	return slices.ContainsFunc(d.tenant.deletions, func(x *deletion) bool { return x.concerns(d) && (x.done.IsZero() || !d.made.After(x.done)) })
}

// mayLookAlive reports whether queries may still list a tenant and its time range although all its data is deleted. They count a
// deleted service until its blocks are gone (compaction.md).
func (t *tenant) mayLookAlive() bool {
	return slices.ContainsFunc(t.deletions, func(x *deletion) bool { return x.service != "" })
}

// mayReturn reports whether a profile that retention has removed may be visible again. An undo brings it back (compaction.md). So do
// the restore of an older backup, and a rebuild that finds its object without a tombstone (recovery.md).
func (m *model) mayReturn(d *datum) bool {
	return m.readds.since(d.expired) || m.restores.since(d.expired)
}

// mayLoseTombstones reports whether another operation overlapped a rebuild that started at the given time, and may have cancelled or
// lost the tombstones of expired blocks. The rebuild may then add those blocks.
func (m *model) mayLoseTombstones(call time.Time) bool {
	return m.readds.running > 1 || !m.readds.ended.Before(call) || m.restores.since(call)
}

// mayCountTwice reports whether a query may return a profile twice. That is allowed in three cases. An operator has added a second
// copy, which stays until a repair and returns with an older backup (objects.md). Or its block was lost or removed, so that it may come
// back from several older objects (objects.md). Or its service was deleted, and the cluster has forgotten the deletion (backups.md).
func (d *datum) mayCountTwice() bool {
	return d.imported || d.givenUp || slices.ContainsFunc(d.tenant.deletions, func(x *deletion) bool {
		return x.service == d.service && x.forgotten && d.made.Before(x.done)
	})
}

// giveUp records that a block's object is lost, or that an operator is about to remove the block. Queries may miss its profiles from
// then on. With kept, the object gets no tombstone and may stay in the bucket (objects.md).
func (o *object) giveUp(lost, kept bool) {
	o.lost, o.kept = o.lost || lost, o.kept || kept
	for _, d := range slices.Concat(slices.Collect(maps.Values(o.data))...) {
		d.givenUp = true
	}
}

// mayBeListedAgain reports whether a removed block may be in the index again: after a restore, or after a rebuild if its object was kept (objects.md).
func (m *model) mayBeListedAgain(o *object) bool {
	return m.restores.since(o.removing) || o.kept && m.readds.since(o.removing)
}

// forgetBetween records that a restore has lost the pause and the deletions that operators made between two times. It returns the
// tenants and services that must be deleted again (recovery.md).
func (m *model) forgetBetween(saved, lost time.Time) (again []target) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.paused.Before(saved) && !m.paused.After(lost) {
		m.paused = time.Time{}
	}
	for _, t := range m.tenants {
		for _, x := range t.deletions {
			if !x.done.IsZero() && !x.done.Before(saved) && !x.done.After(lost) {
				x.forgotten, again = true, append(again, x.target)
			}
		}
	}
	return slices.Compact(again)
}

// certainlySaved returns a time up to which a restored state certainly has all changes. After a recent fault that is earlier than
// the state's own time, because a recovery may have used a replica that was behind without knowing it (recovery.md).
func (o *operation) certainlySaved(saved, lost time.Time) time.Time {
	behind := false
	o.model.locked(func() {
		behind = strings.HasPrefix(o.name, "recover-") && o.faults.since(lost.Add(-reactionTime-recoveryTime))
	})
	if behind {
		return saved.Add(-2 * time.Minute)
	}
	return saved
}

// withoutSkipped drops the backups that are newer than the restored state but older than the loss. They must not be restored later (recovery.md).
func withoutSkipped(backups []backup.Backup, saved, lost time.Time) []backup.Backup {
	return slices.DeleteFunc(slices.Clone(backups), func(b backup.Backup) bool {
		return b.GetTakenAt() > saved.UnixNano() && b.GetTakenAt() < lost.UnixNano()
	})
}

// undoable reports whether an undo of retention since the given time must bring a profile back. It need not after a restore or a
// switch of metastores, because neither a backup (recovery.md) nor a mirror (switching.md) has the removals that can still be undone.
func (m *model) undoable(d *datum, since time.Time) bool {
	return d.due.After(since) && !m.restores.since(d.due) && !m.switches.since(d.due)
}

// mayBeLeftOver reports whether an object may stay in the bucket although the index does not list it. That is allowed if an operator has kept it, or
// if the cluster has not known it since the last restore or switch of metastores, as with the results of failed jobs (recovery.md, switching.md).
func (m *model) mayBeLeftOver(o *object) bool {
	return o.kept || m.restores.since(o.owed) || m.switches.since(o.owed)
}

// abandon stops requiring that an object is listed or deleted, for example because a worker reported a deletion that had failed (compaction.md).
func (o *object) abandon() { o.owed = time.Time{} }

// abandonIfExpired lets an object stay in the bucket if retention may remove any of its data. It is called for compaction results, and for objects
// whose data a scan has found in other blocks. An undo brings back either a job's sources or its result, and leaves the rest over (recovery.md).
func (m *model) abandonIfExpired(o *object) {
	for _, dataset := range o.data {
		for _, d := range dataset {
			if m.noteDue(d); !d.due.IsZero() {
				o.abandon()
			}
		}
	}
}

// abandonCancelled is called when a segment gets a job. If a tenant was deleted since the segment was made, a range move may have
// cancelled an earlier job of the segment. The results of that job may then stay in the bucket (recovery.md).
func (m *model) abandonCancelled(segment *object, made time.Time) {
	for _, t := range m.tenants {
		if slices.ContainsFunc(t.deletions, func(x *deletion) bool { return x.service == "" && (x.done.IsZero() || !x.done.Before(made)) }) {
			for _, result := range segment.results {
				result.abandon()
			}
		}
	}
}
