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

// mayLag reports whether a query may have gone to a mirror's target before the datum was copied there (switching.md).
func (m *model) mayLag(d *datum, call time.Time) bool {
	return m.rollovers.since(call) && !d.stored.Before(m.synced)
}

// forgetDeletions records that a switch of metastores does not carry the deletions of tenants, or those of services, over. It returns
// what must be deleted again (switching.md).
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

// mayBeDeleted reports whether a datum was sent before a deletion of its tenant or service had succeeded. Only data that arrives
// after the deletion is sure to be kept (compaction.md).
func (d *datum) mayBeDeleted() bool {
	return slices.ContainsFunc(d.tenant.deletions, func(x *deletion) bool { return x.concerns(d) && (x.done.IsZero() || !d.made.After(x.done)) })
}

// mayLookAlive reports whether a tenant may be listed, with a time range, although all its data is deleted. A deleted service counts
// there until its blocks are gone (compaction.md).
func (t *tenant) mayLookAlive() bool {
	return slices.ContainsFunc(t.deletions, func(x *deletion) bool { return x.service != "" })
}

// mayReturn reports whether expired data may be back. An undo brings it back (compaction.md), and so do an older backup and a rebuild
// that finds objects without tombstones (recovery.md).
func (m *model) mayReturn(d *datum) bool {
	return m.readds.since(d.expired) || m.restores.since(d.expired)
}

// mayLoseTombstones reports whether another operator may have taken the tombstones of retention from a rebuild that is running.
func (m *model) mayLoseTombstones(call time.Time) bool {
	return m.readds.running > 1 || !m.readds.ended.Before(call) || m.restores.since(call)
}

// mayCountTwice reports whether an operator has added a second copy of a datum. It counts twice until a repair (objects.md), and again
// after a restore from before that repair. Profiles of a lost or removed block may come back from several older objects (objects.md).
// So may the deleted profiles of a service, while the cluster does not know the deletion (backups.md).
func (d *datum) mayCountTwice() bool {
	return d.imported || d.givenUp || slices.ContainsFunc(d.tenant.deletions, func(x *deletion) bool {
		return x.service == d.service && x.forgotten && d.made.Before(x.done)
	})
}

// giveUp records that a block's object is lost, or that an operator is about to remove the block. Its profiles may be missing from then
// on, and an object that is kept stays in the bucket (objects.md).
func (o *object) giveUp(lost, kept bool) {
	o.lost, o.kept = o.lost || lost, o.kept || kept
	for _, d := range slices.Concat(slices.Collect(maps.Values(o.data))...) {
		d.givenUp = true
	}
}

// mayBeListedAgain reports whether a removed block may be back, by a restore or by a rebuild that finds its kept object (objects.md).
func (m *model) mayBeListedAgain(o *object) bool {
	return m.restores.since(o.removing) || o.kept && m.readds.since(o.removing)
}

// forgetBetween records that the cluster has lost what operators did between two times, because it was restored from an older state.
// It returns what must be deleted again (recovery.md).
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

// certainlySaved returns a time before which a restored state has everything. After a fault, the replica that a recovery uses may have been
// behind without knowing it, so the time of its state is not known (recovery.md).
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

// withoutSkipped drops the backups that a restore of an older state has skipped. They must not be restored later (recovery.md).
func withoutSkipped(backups []backup.Backup, saved, lost time.Time) []backup.Backup {
	return slices.DeleteFunc(slices.Clone(backups), func(b backup.Backup) bool {
		return b.GetTakenAt() > saved.UnixNano() && b.GetTakenAt() < lost.UnixNano()
	})
}

// undoable reports whether an undo of the removals since the given time must bring a datum back. Backups do not hold the removals
// that can still be undone (recovery.md), and a mirror does not copy them (switching.md).
func (m *model) undoable(d *datum, since time.Time) bool {
	return d.due.After(since) && !m.restores.since(d.due) && !m.switches.since(d.due)
}

// mayBeLeftOver reports whether an object may stay in the bucket without being listed. That holds if the cluster has not known it since
// the last restore or switch of metastores, and so also for the results of failed jobs (recovery.md, switching.md).
func (m *model) mayBeLeftOver(o *object) bool {
	return o.kept || m.restores.since(o.owed) || m.switches.since(o.owed)
}

// abandon records that a worker has failed to delete an object, although it reports success (compaction.md).
func (o *object) abandon() { o.owed = time.Time{} }

// abandonIfExpired is called for a job's result, and for an object whose data a scan has found in other blocks. If a job's sources
// expire, an undo brings back either the sources or the result, and the rest is left over (recovery.md).
func (m *model) abandonIfExpired(o *object) {
	for _, dataset := range o.data {
		for _, d := range dataset {
			if m.noteDue(d); !d.due.IsZero() {
				o.abandon()
			}
		}
	}
}

// abandonCancelled is called when a segment gets a job. If it had one before, and a tenant was deleted since the segment was made, then
// a move may have cancelled that job. Its results are left over (recovery.md).
func (m *model) abandonCancelled(segment *object, made time.Time) {
	for _, t := range m.tenants {
		if slices.ContainsFunc(t.deletions, func(x *deletion) bool { return x.service == "" && (x.done.IsZero() || !x.done.Before(made)) }) {
			for _, result := range segment.results {
				result.abandon()
			}
		}
	}
}
