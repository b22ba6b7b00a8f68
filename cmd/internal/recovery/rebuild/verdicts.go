package rebuild

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/shardgroup/removed"
)

// This file explains a selection. The verdicts decide nothing about which blocks the index gets.

// byTimes is the detail of a verdict that follows from time ranges alone.
const byTimes = "judged by time ranges alone, because the profiles of this or another block cannot be read"

// judge returns an object's verdict, once the index has the selected blocks.
func (s *selection) judge(o *candidate) Finding {
	f := Finding{Object: o.entry.Name}
	rivals := filter(o.rivals, s.chosen)
	switch {
	case o.state == busy:
		f.Verdict, f.Detail = Busy, busyText
	case o.listed && s.chosen(o):
		f.Verdict, f.Detail = s.judgeStaying(o, s.conflicts(o))
	case o.cause == removed.Deleted && s.needsTombstone(o.object) && !s.options.DryRun: // See Options.Unwanted.
		f.Verdict, f.Detail = Tombstoned, o.rejection.reason
	case o.state == expired && o.cause == removed.Swept:
		f.Verdict, f.Detail = Expired, o.cause.String()
	case o.state == expired, o.doomed && !s.complete(o):
		f.Verdict = Tombstoned
	case o.rejection.verdict == Tombstoned && s.options.Restored != nil && !s.complete(o): // No other block has its profiles.
		f.Verdict, f.Detail = Refused, o.rejection.reason
	case s.reportsRejection(o, rivals):
		f.Verdict, f.Detail = o.rejection.verdict, o.rejection.reason
	case s.chosen(o):
		f.Verdict, f.Detail = s.judgeNew(o, rivals)
	default:
		return s.judgeLeftOut(o, rivals)
	}
	return f
}

// reportsRejection reports whether a block's rejection is its verdict. It is not if the block is not needed anyway.
func (s *selection) reportsRejection(o *candidate, rivals []*candidate) bool {
	verdict := o.rejection.verdict
	return o.rejected() && (verdict == Excluded || verdict == Gone || len(rivals) == 0 || !s.complete(o))
}

func (s *selection) judgeStaying(o *candidate, rivals []*candidate) (_ Verdict, detail string) {
	switch {
	case len(rivals) > 0 && s.options.Restored != nil:
		return Overlapping, "the index has both this block and " + names(rivals) + ", which share profiles"
	case o.storeErr != nil:
		return Unreadable, o.storeErr.Error()
	case !o.intact():
		return Resized, fmt.Sprintf("the object has %d bytes, but the index says %d", o.entry.Size, o.block.Size)
	}
	return Indexed, ""
}

func (s *selection) judgeNew(o *candidate, rivals []*candidate) (_ Verdict, detail string) {
	if s.waits(o) {
		return Young, ""
	}
	if len(rivals) > 0 {
		detail = "the profiles that it shares with " + names(rivals) + " count twice"
	}
	if len(rivals) > 0 && len(s.conflicts(o)) == 0 {
		detail += "; these pushes seem to have been retried"
	}
	if o.indexed() {
		return Added, detail
	}
	return Missing, detail
}

// waits reports whether a chosen block is left to its writer. A young result of older blocks is not, because these are
// left out in its favour.
func (s *selection) waits(o *candidate) bool {
	old := func(o *candidate) bool { return !s.options.young(o.object) }
	return !old(o) && !slices.ContainsFunc(o.rivals, old)
}

// judgeLeftOut returns the verdict of a block that stays out of the index because of other blocks.
func (s *selection) judgeLeftOut(o *candidate, rivals []*candidate) Finding {
	f := Finding{Object: o.entry.Name}
	if s.choices[o.number] == deferred {
		rivals = append(rivals, filter(o.unproven, s.chosen)...)
		f.Unproven = true
	}
	if f.Unproven || o.unreadable || slices.ContainsFunc(rivals, func(rival *candidate) bool { return rival.unreadable }) {
		f.Unproven, f.Detail = true, byTimes
	}
	// uncompacted reports whether no chosen result can have taken a lot from this block.
	uncompacted := func(l *lot) bool {
		return s.needs(l) && !slices.ContainsFunc(l.keepers, func(result *candidate) bool {
			return s.chosen(result) && o.precedes(result) && result.location.ID.Time() <= o.location.ID.Time()
		})
	}
	switch {
	case !s.complete(o) && s.options.young(o.object):
		f.Verdict = Young
	case !s.complete(o):
		f.Verdict, f.Detail = Overlapping, s.overlapText(o, rivals, f.Unproven)
	case slices.ContainsFunc(o.holds, func(l *lot) bool { return l.retried }):
		f.Verdict, f.Detail = Repeated, retriedText
	case len(rivals) == 0 && o.holds[0].givenUp() != nil:
		removed := o.holds[0].givenUp()
		f.Verdict, f.Detail = Excluded, "its profiles are in "+removed.block.Id+"; "+removedText(removed.removal)
	case o.listed:
		f.Verdict = Replaced
	case slices.ContainsFunc(o.holds, func(l *lot) bool { return !s.kept(l) && s.hasOtherAttempt(l) }):
		f.Verdict, f.Detail = Repeated, "other blocks have its profiles, or other attempts of the same pushes"
	case slices.ContainsFunc(rivals, func(rival *candidate) bool { return rival.listed && rival.firstSourceOf(o) }):
		f.Verdict = Unfinished
	case !slices.ContainsFunc(o.holds, uncompacted):
		f.Verdict = Compacted
	default:
		f.Verdict, f.Detail = Repeated, cmp.Or(f.Detail, "its profiles are in "+names(rivals))
	}
	return f
}

// overlapText says what adding a block would double, and what skipping it would lose.
func (s *selection) overlapText(o *candidate, rivals []*candidate, unproven bool) string {
	lacking := filter(o.holds, s.lacks)
	first := lacking[0]
	lost := fmt.Sprintf("skipping it loses %d, such as those of service %q of tenant %q",
		countProfiles(lacking), first.services[0], first.tenant)
	switch {
	case len(filter(lacking, s.undecided)) == len(lacking):
		return fmt.Sprintf("%s has profiles with the same series, time and total value; if a client has retried its "+
			"pushes, adding the block doubles %d; otherwise %s", first.similar[0].in.block.Id, countProfiles(lacking), lost)
	case unproven:
		return fmt.Sprintf("it may share profiles with %s; %s", names(rivals), byTimes)
	}
	return fmt.Sprintf("adding it doubles %d of the profiles in %s; %s", countProfiles(filter(o.holds, s.kept)), names(rivals), lost)
}

// names returns the ids of the first few blocks.
func names(blocks []*candidate) string {
	var ids []string
	for _, o := range blocks {
		ids = append(ids, o.block.Id)
	}
	return firstFew(ids)
}

func firstFew(ids []string) string {
	const few = 3
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if len(ids) > few {
		ids = append(ids[:few], fmt.Sprintf("%d more", len(ids)-few))
	}
	return cmp.Or(strings.Join(ids, ", "), "other blocks")
}
