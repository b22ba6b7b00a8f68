package rebuild

import (
	"slices"
	"time"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// This file tells a retried push from a repeated job (invariant retries-keep-both). Either leaves the same profiles in
// two blocks. But the sources of a failed job are deleted only after other jobs have compacted them, so its result has no
// last copy of a profile unless data has vanished.

// lossRange bounds how far apart the ids of two blocks are if they have a source in common.
const lossRange = 24 * time.Hour

// mayShareRetries reports whether the lost index may have had two rivals, because each has its own attempt of the shared
// pushes. The search asks only if no choice of blocks has each profile once.
func (s *selection) mayShareRetries(a, b *candidate) bool {
	if a.level() > b.level() {
		a, b = b, a
	}
	switch {
	case a.unreadable || b.unreadable:
		return false
	case s.inBackup(a) && s.inBackup(b):
		return true
	case a.location.ID.Time() == b.location.ID.Time(): // The blocks have the same first source.
		return false
	case a.level() == 0: // A result has all profiles of its sources, so this segment is none of them.
		return s.exceeds(a, b)
	}
	return s.mayHaveCompleted(a, b) && s.mayHaveCompleted(b, a)
}

// hasOtherAttempt reports whether a lot is only in superseded results, and a chosen block has the same pushes under other
// ids (invariant either-attempt-will-do).
//
// For example, a client sends p, and then retries it as p2. A job writes {a,b,p} and fails, and its successor gets the
// segments in another order and writes {a,b,p2}. Once they are deleted, p is only in the first result. Adding that would
// double a and b, and bring nothing new.
func (s *selection) hasOtherAttempt(l *lot) bool {
	unrivalled := func(o *candidate) bool { return !slices.ContainsFunc(o.rivals, s.chosen) }
	return l.compactedRetry() && slices.ContainsFunc(l.twins, s.chosen) && !slices.ContainsFunc(l.holders, unrivalled)
}

// compactedRetry reports whether a lot has twins, and no segment holds it.
func (l *lot) compactedRetry() bool {
	return len(l.twins) > 0 && !slices.ContainsFunc(l.holders, func(o *candidate) bool { return o.level() == 0 })
}

// inBackup reports whether the index had a block at the time of the backup. After a recovery it also lists newer ones.
func (s *selection) inBackup(o *candidate) bool {
	return o.listed && s.options.Restored != nil && !o.entry.Modified.After(s.options.Restored.At)
}

// mayHaveCompleted reports whether nothing suggests that a result is of a failed job, whose sources are in its rival or lost.
func (s *selection) mayHaveCompleted(result, rival *candidate) bool {
	mayHaveHadSource := func(lost blockobject.Location) bool {
		ofTenant := lost.Kind == blockobject.Segment || lost.Directory == result.location.Directory
		near := lost.ID.Timestamp().Sub(result.location.ID.Timestamp()).Abs() < lossRange
		return lost.Shard == result.location.Shard && ofTenant && near
	}
	return s.exceeds(result, rival) && 2*result.sharedWith(rival) <= countProfiles(result.holds) &&
		!slices.ContainsFunc(s.losses, mayHaveHadSource)
}

// exceeds reports whether a block has the last copy of profiles that a rival has never had: the rival has their
// service, no worker can have dropped them, and no chosen or rejected block has them.
func (s *selection) exceeds(o, rival *candidate) bool {
	hasCopy := func(other *candidate) bool {
		return other == rival || other != o && s.chosen(other) || other.rejected()
	}
	return slices.ContainsFunc(o.holds, func(l *lot) bool {
		ofLot := func(d *metastorev1.Dataset) bool {
			service := datasetOf(rival.block, d)
			return service.tenant == l.tenant && slices.Contains(l.services, service.name)
		}
		return !l.ambiguous && !slices.ContainsFunc(l.holders, hasCopy) && slices.ContainsFunc(rival.block.Datasets, ofLot)
	})
}

// sharedWith counts the profiles of a block that another one keeps too.
func (o *candidate) sharedWith(other *candidate) int {
	return countProfiles(filter(o.holds, func(l *lot) bool { return slices.Contains(l.keepers, other) }))
}
