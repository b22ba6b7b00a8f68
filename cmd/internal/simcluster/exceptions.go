package simcluster

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc/metadata"

	"github.com/skerrydb/skerry/internal/partial"
	"github.com/skerrydb/skerry/planner/compaction"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// This file has all exceptions to the model's rules. Each section is a line under "Exceptions" in docs/guarantees.md,
// which TestExceptionsAreDocumented checks. A function's comment names the page that has the details.

// # Outages

// mayFail reports whether a client's call may fail, because a fault or a restore may have kept a group from having a
// leader since shortly before the call. Staged outages judge exactly which calls fail.
func (s *simulation) mayFail(call time.Time) bool {
	calm := call.Add(-recoveryTime)
	return s.faults.since(calm) || s.model.restores.since(calm)
}

// mayBeLeftOut reports whether a partial response may lack a profile: the response names a group that owns the stream of
// the profile's segment, and the profile is not known to have reached its tenant's group. All rules against doubled and
// deleted data still apply to such a response.
func (m *model) mayBeLeftOut(d *datum, call time.Time, trailer metadata.MD) bool {
	if len(trailer[partial.Trailer]) == 0 || m.arrivedBefore(d, call) {
		return false
	}
	return slices.ContainsFunc(d.objects, func(o *object) bool {
		at, _ := blockobject.Parse(o.name)
		return o.level == 0 && m.streamIn(trailer[partial.Trailer], at.Shard, call)
	})
}

// # Restores

// incomplete reports whether a query overlapped a restore or recovery. Results are incomplete until the index has caught up with the
// bucket (recovery.md).
func (m *model) incomplete(call time.Time) bool { return m.restores.since(call) }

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

// forgetPause records that a restore has lost a pause that an operator made between two times (recovery.md).
func (m *model) forgetPause(saved, lost time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.paused.Before(saved) && !m.paused.After(lost) {
		m.paused = time.Time{}
	}
}

// # Expired data

// mayReturn reports whether a profile that retention has removed may be visible again. An undo brings it back
// (retention.md). If the bucket has no record of the removal, so do a rebuild that finds its object without a
// tombstone, and the restore of a state that still listed it. A later state then brings it back only if it fits the
// tenant's present limits (recovery-cases.md), or if a late block has cancelled the tombstone of its partition, and so
// that record (shardgroup/removed/DESIGN.md).
func (m *model) mayReturn(d *datum) bool {
	if m.undos.since(d.expired) || m.restores.running > 0 {
		return true
	}
	listedIt := func(r restoredState) bool { return !r.complete.Before(d.expired) && !r.saved.After(d.expired) }
	mayFit := d.bySize || d.tenant.period == 0
	caughtUp := m.restores.since(d.expired) && (mayFit || slices.ContainsFunc(d.tenant.data, d.isOutlivedBy))
	refilled := m.readds.since(d.expired) || slices.ContainsFunc(m.restored, listedIt) || caughtUp
	return d.recorded != recorded && refilled
}

// isOutlivedBy reports whether another profile has stayed in a block of the same partition, or of an earlier one, after
// d had expired.
func (d *datum) isOutlivedBy(other *datum) bool {
	outlives := !other.stored.IsZero() && (other.expired.IsZero() || other.expired.After(d.expired))
	return outlives && other.oldest.Before(d.oldest.Truncate(partition).Add(partition))
}

// mayLoseTombstones reports whether another operation overlapped a rebuild that started at the given time, and may have cancelled or
// lost the tombstones of expired blocks. The rebuild may then add those blocks.
func (m *model) mayLoseTombstones(call time.Time) bool {
	return m.readds.running > 1 || !m.readds.ended.Before(call) || m.restores.since(call)
}

// mayPrecedeOlderBlocks reports whether a profile that is beyond a size limit may be gone while older blocks are listed.
// Those may have come back, or retention by time may have removed the profile (retention.md).
func (m *model) mayPrecedeOlderBlocks(d *datum) bool {
	period := d.tenant.period
	byTime := period != 0 && m.pastPeriod(d.oldest, d.push().made, period)
	return m.refilled(d.due) || byTime
}

// # Second copies

// mayCountTwice reports whether two listed blocks may share a profile. They may if an operator has added a second copy on
// purpose, or if one of them cannot be read anyway (repairs.md).
func (d *datum) mayCountTwice(a, b *object) bool {
	return d.addedTwice(a, b) || a.lost || b.lost
}

func (d *datum) addedTwice(a, b *object) bool { return d.askedTwice || a.twin || b.twin }

// askTwice records that an operator adds some overlapping blocks. Only a push that two of them have, or that one has
// and the index lists, may then count twice. A block also has the pushes of the attempts that its jobs have dropped.
func askTwice(added []*object, listed map[*datum]bool) {
	holders := map[*datum]int{}
	for _, o := range added {
		pushes := map[*datum]bool{}
		for _, d := range slices.Concat(o.data.all(), o.dropped) {
			pushes[d.push()] = true
		}
		for push := range pushes {
			holders[push]++
		}
	}
	for _, o := range added {
		for _, d := range slices.Concat(o.data.all(), o.dropped) {
			if listed[d.push()] || holders[d.push()] > 1 {
				d.askedTwice = true
			}
		}
	}
}

// askTwiceIfSourceIsLost covers an overlap that no report had shown when the operator gave -overlapping add: a job has
// written a listed block but not reported it, and a source is lost. The block then has the only copy of some profiles.
func (m *model) askTwiceIfSourceIsLost(o *object) {
	hasLostSource := func(d *datum) bool {
		return slices.ContainsFunc(d.objects, func(source *object) bool {
			return source.lost && source.level+1 == o.level && !slices.Contains(source.results, o)
		})
	}
	if m.overlapAdds.since(o.written) && slices.ContainsFunc(o.data.all(), hasLostSource) {
		for _, d := range o.data.all() {
			d.askedTwice = true
		}
	}
}

// mayRetryCountTwice reports whether the dropped attempt of a retried push may be back beside the other one. Footers
// name no sources, so a restore or a rebuild since the two were last seen as one cannot tell (recovery-cases.md).
func (m *model) mayRetryCountTwice(d *datum) bool {
	return d.other != nil && (m.restores.since(d.seenOnce) || m.readds.since(d.seenOnce))
}

// mayPrecedeRetry reports whether a catch-up may have added a segment that was uploaded at the given time, before its
// client had sent the pushes again. Nothing showed yet that the upload had failed (recovery-cases.md).
func (m *model) mayPrecedeRetry(uploaded time.Time) bool { return m.restores.since(uploaded) }

// # Overlapping blocks

// maySkip reports whether an operator may leave out an overlapping block's copy of a profile, given the pushes that
// queries find. That gives up a retry whose other attempt was removed (recovery-cases.md).
func (m *model) maySkip(d *datum, listed map[*datum]bool) bool {
	return !d.askedTwice && (listed[d.push()] || m.mayLack(d) || d.mayGoWithOtherAttempt())
}

// mayNeedDecision reports whether a scan may leave it to the operator to add a block beside a rival (recovery-cases.md). The map
// holds the pushes that queries find.
func (m *model) mayNeedDecision(o *object, listed map[*datum]bool) bool {
	// No job has written all results of the segment of a retry, so some profiles cannot be had without doubling the push.
	data := o.data.all()
	onlyCopy := slices.ContainsFunc(data, func(d *datum) bool { return len(d.objects) == 1 })
	return m.mayHideRetry(o) || onlyCopy && o.hasListedRetry(listed) || slices.ContainsFunc(data, m.mustOverlap)
}

// hasListedRetry reports whether a segment has a push whose other attempt is listed. If a later backup lacks that
// segment, even a catch-up cannot tell it from a failed upload (recovery-cases.md).
func (o *object) hasListedRetry(listed map[*datum]bool) bool {
	return o.level == 0 && slices.ContainsFunc(o.data.all(), func(d *datum) bool { return d.other != nil && listed[d.push()] })
}

// mayHideRetry reports whether a block shares a retried push with another one, but the bucket looks the same as after a
// failed job and a loss (recovery-cases.md).
func (m *model) mayHideRetry(o *object) bool {
	return slices.ContainsFunc(o.data.all(), func(d *datum) bool {
		return d.sentTwiceAlike() && slices.ContainsFunc(d.other.objects, func(other *object) bool {
			rivals := o.level+other.level > 0 && !slices.Contains(d.objects, other) && m.bucket.has(other.name)
			return rivals && (!m.showsRetry(o, other) || !m.showsRetry(other, o))
		})
	})
}

// mustOverlap reports whether a profile was added twice before, or is in the result of an interrupted job that also has
// the last usable copy of a profile: its segment is lost, or has a retry that the bucket does not show. The job's other
// segments are then needed for its missing results (recovery-cases.md).
func (m *model) mustOverlap(d *datum) bool {
	retriedWithNewID := func(x *datum) bool { return x.takenElsewhere() && !x.sentTwiceAlike() }
	ofUnusableSegment := func(other *datum) bool {
		segment := other.objects[0]
		return segment.level == 0 && (segment.lost || m.mayHideRetry(segment) || slices.ContainsFunc(segment.data.all(), retriedWithNewID))
	}
	return d.askedTwice || slices.ContainsFunc(d.objects[1:], func(result *object) bool {
		return !slices.Contains(d.objects[0].results, result) && result.level == 1 && slices.ContainsFunc(result.data.all(), ofUnusableSegment)
	})
}

// # Lost objects and removed blocks

// giveUp records that an operator is about to remove a block. Queries may miss its profiles from then on, or find them
// once, in an object that the index did not know (repairs.md).
func (o *object) giveUp() {
	for _, d := range o.data.all() {
		d.givenUp = true
	}
}

// lose records that the bucket has lost or damaged an object (repairs.md).
func (o *object) lose() {
	o.lost = true
	o.giveUp()
}

// mayBeAbsent reports whether a listed block may lack its object, or have a damaged one (repairs.md).
func (o *object) mayBeAbsent() bool { return o.lost }

// mayBeGone reports whether a deletion, the loss of an object or the removal of a block may have taken a profile.
func (d *datum) mayBeGone() bool { return d.givenUp || d.mayBeDeleted() }

// mayLack reports whether the index may lack a profile, because it has expired, is lost, or was deleted or removed.
func (m *model) mayLack(d *datum) bool {
	m.noteDue(d)
	return d.mayBeGone() || !d.due.IsZero()
}

// mayGoWithOtherAttempt reports whether the other attempt of a repeated push was lost, removed or due to expire.
// Compaction may have kept only that attempt.
func (d *datum) mayGoWithOtherAttempt() bool {
	return d.other != nil && (d.other.givenUp || !d.other.due.IsZero())
}

// addedAgain reports whether a block's removal may have ended, because a job has written its object anew (repairs.md).
func (o *object) addedAgain() bool { return o.written.After(o.removing) }

// # Deletions

// mayGoWithPartition reports whether a worker may delete a block that was uploaded after the worker had got its partition's
// tombstone. Only the leader that has handed that out refuses the block, so a fault or a move must have intervened (guarantees.md).
func (s *simulation) mayGoWithPartition(o *object, assigned time.Time) bool {
	return o.level == 3 && o.written.After(assigned) && (s.mayFail(assigned) || s.model.moves.since(assigned))
}

// mayNeedRetry reports whether an operator may have to restart the rewrites of a deleted service. They stop while workers
// copy the deleted data, and doctor says so (deletion.md).
func mayNeedRetry(d *nodev1.ServiceDeletion) bool { return d.GetStopped() }

// mayBeDeleted reports whether a profile was sent before a deletion of its tenant or service had succeeded. Only data that arrives
// after the deletion is sure to be kept (deletion.md).
func (d *datum) mayBeDeleted() bool {
	return slices.ContainsFunc(d.tenant.deletions, func(x *deletion) bool { return x.concerns(d) && (x.done.IsZero() || !d.made.After(x.done)) })
}

// mayReturnFromSource reports whether a profile outside a deleted window may be back, although it had gone with its block.
// A scan cannot tell that block from the result of a failed job, so it takes a source that the bucket still has, and that
// may not overlap the window (deletion.md).
func (m *model) mayReturnFromSource(x *deletion, d *datum) bool {
	return m.restores.since(x.done) || m.readds.since(x.done) && slices.ContainsFunc(d.objects, m.mayBeLeftOver)
}

// mayLookAlive reports whether queries may still list a tenant and its time range although all its data is deleted. They count a
// deleted service until its blocks are gone (deletion.md).
func (t *tenant) mayLookAlive() bool {
	return slices.ContainsFunc(t.deletions, func(x *deletion) bool { return x.service != "" })
}

// # Size limits

// mayOutlastLimit reports whether a block is of the newest hours, which no size limit removes (retention.md).
func mayOutlastLimit(block *metastorev1.BlockMeta) bool {
	end := ulid.MustParse(block.Id).Timestamp().Truncate(partition).Add(partition)
	return min(time.Since(end), time.Since(time.UnixMilli(block.MaxTime))) < partition
}

// mayAskForNothing reports whether a request for approval may cover no block. After an undo, only an approval ends the
// wait (retention.md).
func mayAskForNothing(reason string) bool { return strings.Contains(reason, "were undone") }

// awaitingMerges returns the size of a tenant's partitions that are too young to be merged, if merging is on. Their final
// size is not known yet, so the limit need not count them.
func (s *simulation) awaitingMerges(ctx context.Context, t *tenant) uint64 {
	state, _ := s.live.Load().state(ctx) // Without a response the caller is stricter, and tries again.
	if !state.GetMap().GetCluster().GetSettings().GetMerging() {
		return 0
	}
	blocks, _ := s.queryBlocks(ctx, t)
	return finalSize(blocks, time.Now().Add(-compaction.MergeAfter).Truncate(partition))
}

// mayExceedLimit reports whether a plan's reason for keeping a tenant's data is that the cluster cannot enforce the
// tenant's size limit (retention.md).
func mayExceedLimit(reason string) bool {
	return strings.Contains(reason, "several groups") || strings.Contains(reason, "needs data format")
}

// mayBeSplit reports whether something other than a rebalance may have split a tenant since a time (retention.md).
func (m *model) mayBeSplit(since time.Time) bool {
	return m.moves.since(since) || m.restores.since(since) || m.switches.since(since)
}

// # Orphaned objects

// mayBeLeftOver reports whether an object may stay in the bucket although the index does not list it. That is allowed if an operator has kept it, or
// if the cluster has not known it since the last restore or switch of metastores, as with the results of failed jobs (repairs.md, switching.md).
func (m *model) mayBeLeftOver(o *object) bool {
	return o.kept || m.restores.since(o.owed) || m.switches.since(o.owed) || m.mayLoseTombstone(o)
}

// mayLoseTombstone reports whether a block has expired, and a block of its folder that is in no later partition may have
// arrived afterwards. Below data format 13 that cancels the partition's tombstone for good (CHANGELOG.md). For segments
// that expired uncompacted, the next tombstone comes only after the longest period, which no run lasts (repairs.md).
func (m *model) mayLoseTombstone(o *object) bool {
	at, _ := blockobject.Parse(o.name)
	d := o.data.all()[0]
	oldSegment := o.level == 0 && len(o.results) == 0 && at.ID.Timestamp().Truncate(partition).Add(partition).Before(o.written)
	staysSince := func(when time.Time) bool { return oldSegment || m.keepsOrphans.since(when) }
	if m.noteDue(d); d.due.IsZero() || !staysSince(d.due) {
		return false
	}
	for name, late := range m.objects {
		other, _ := blockobject.Parse(name)
		sameFolder := other.Shard == at.Shard && other.Directory == at.Directory
		notLater := !other.ID.Timestamp().Truncate(partition).After(at.ID.Timestamp())
		arrives := late.written.Add(time.Minute) // A job reports its results only when it has written all of them.
		if late != o && sameFolder && notLater && arrives.After(d.due) && staysSince(late.written) {
			return true
		}
	}
	return false
}

// mayKeepOrphan reports whether an orphaned object may get no tombstone when its partition is emptied after a time. Only
// retention collects orphans, and only from data format 13 on (deletion.md).
func (m *model) mayKeepOrphan(o *object, since time.Time) bool {
	return o.data.all()[0].mayBeGone() || m.restores.since(since) || m.keepsOrphans.since(since)
}

// mayNeedRebuild reports whether an object may stay until an operator runs a rebuild. An object with only deleted data gets
// no tombstone if it was written after its tenant's deletion, and after the rebuild of a new cluster had listed its folder.
func (o *object) mayNeedRebuild() bool {
	return !slices.ContainsFunc(o.data.all(), func(d *datum) bool { return !d.mayBeDeleted() })
}

// abandon stops requiring that an object is listed or deleted, for example because a worker reported a deletion that had failed (deletion.md).
func (o *object) abandon() { o.owed = time.Time{} }

// abandonIfExpired lets an object stay in the bucket if retention may remove any of its data. It is called for compaction results, and for objects
// whose data a scan has found in other blocks. An undo brings back either a job's sources or its result, and leaves the rest over (repairs.md).
func (m *model) abandonIfExpired(o *object) {
	for _, dataset := range o.data {
		for _, d := range dataset {
			if m.noteDue(d); !d.due.IsZero() {
				o.abandon()
			}
		}
	}
}

// abandonResults lets the results of a block's jobs stay in the bucket once the block may be removed. A removal cancels
// the block's job, so the cluster ignores the worker's report (repairs.md).
func (o *object) abandonResults() {
	for _, result := range o.results {
		if !o.removing.IsZero() {
			result.abandon()
		}
	}
}

// abandonCancelled is called when a segment gets a job. If a tenant was deleted since the segment was made, a range move may have
// cancelled an earlier job of the segment. The results of that job may then stay in the bucket (repairs.md).
func (m *model) abandonCancelled(segment *object, made time.Time) {
	for _, t := range m.tenants {
		if slices.ContainsFunc(t.deletions, func(x *deletion) bool { return x.service == "" && (x.done.IsZero() || !x.done.Before(made)) }) {
			for _, result := range segment.results {
				result.abandon()
			}
		}
	}
}

// # A migration between metastores

// mayBeStale reports whether a query may have gone to a mirror's target, which lags behind its source (switching.md).
func (m *model) mayBeStale(call time.Time) bool { return m.rollovers.since(call) }

// mayLag reports whether a query may have gone to a mirror's target before the profile was copied there (switching.md).
func (m *model) mayLag(d *datum, call time.Time) bool {
	return m.mayBeStale(call) && !d.stored.Before(m.synced)
}

// undoable reports whether an undo of retention since the given time must bring a profile back. It need not after a
// switch of metastores, because a mirror does not copy the removals that can still be undone (switching.md).
func (m *model) undoable(d *datum, since time.Time) bool {
	return d.due.After(since) && !m.switches.since(d.due)
}
