package rebuild

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/proto/blockobject"
)

// judged is an object with its verdict.
type judged struct {
	*object
	verdict Verdict
	detail  string
}

// byTimes is the text of object.doubt for a verdict that follows from time ranges alone.
const byTimes = "judged by time ranges alone, because the profiles of this or another block cannot be read"

// judge returns an object's verdict, once the index has the selected blocks.
func (r *run) judge(o *object) (_ Verdict, detail string) {
	rivals := filter(o.rivals, isChosen)
	stays := o.listed && (o.chosen || !o.compared)
	switch {
	case o.busy:
		return Busy, busyText
	case stays && len(rivals) > 0 && r.options.Restored != nil:
		return Overlapping, "the index has both this block and " + names(rivals) + ", which share profiles"
	case stays && o.withheld != nil:
		return Unreadable, o.withheld.Error()
	case stays && !o.intact():
		return Resized, fmt.Sprintf("the object has %d bytes, but the index says %d", o.entry.Size, o.block.Size)
	case stays:
		return Indexed, ""
	case o.deleted && !r.options.DryRun: // See Options.Deleted.
		return Tombstoned, o.why
	case o.expired:
		return Tombstoned, ""
	case o.barred == Tombstoned && r.options.Restored != nil && len(r.lacking(o)) > 0: // No other block has its profiles.
		return Refused, o.why
	case o.barred != "" && (o.barred == Excluded || o.barred == Gone || len(rivals) == 0 || len(r.lacking(o)) > 0):
		return o.barred, o.why
	case !o.chosen:
		return r.judgeUnchosen(o, rivals)
	case r.waits(o):
		return Young, ""
	case len(rivals) > 0:
		detail = "the profiles that it shares with " + names(rivals) + " count twice"
	}
	if o.indexed {
		return Added, detail
	}
	return Missing, detail
}

// judgeUnchosen returns the verdict of a block that stays out of the index because of other blocks.
func (r *run) judgeUnchosen(o *object, rivals []*object) (_ Verdict, detail string) {
	if o.heldBack {
		rivals = append(rivals, filter(o.unproven, func(other *object) bool { return other.chosen && !slices.Contains(rivals, other) })...)
	}
	if o.unreadable || o.heldBack || slices.ContainsFunc(rivals, func(rival *object) bool { return rival.unreadable }) {
		o.doubt = byTimes
	}
	// uncompacted reports whether no chosen result can have taken a lot from this block.
	uncompacted := func(l *lot) bool {
		return r.needs(l) && !slices.ContainsFunc(l.keepers, func(result *object) bool {
			return result.chosen && o.precedes(result) && result.location.ID.Time() <= o.location.ID.Time()
		})
	}
	switch lacking := r.lacking(o); {
	case len(lacking) > 0 && r.young(o):
		return Young, ""
	case len(lacking) > 0 && !slices.ContainsFunc(lacking, func(l *lot) bool { return !l.undecided() }):
		return Overlapping, fmt.Sprintf("%s has profiles of service %q of tenant %q with the same series, time and total value, "+
			"but other ids; if a client has repeated its pushes, skip the block, and otherwise add it",
			lacking[0].similar[0].in.block.Id, lacking[0].service.name, lacking[0].service.tenant)
	case len(lacking) > 0:
		return Overlapping, overlapText(o, rivals, lacking)
	case len(rivals) == 0 && o.holds[0].givenUp() != nil:
		return Excluded, "its profiles are in " + o.holds[0].givenUp().block.Id + "; " + removedText(o.holds[0].givenUp().removal)
	case o.listed:
		return Replaced, ""
	case slices.ContainsFunc(o.rivals, func(rival *object) bool { return rival.listed && rival.chosen && rival.firstSourceOf(o) }):
		return Unfinished, ""
	case !slices.ContainsFunc(o.holds, uncompacted):
		return Compacted, ""
	}
	return Repeated, cmp.Or(o.doubt, "its profiles are in "+cmp.Or(names(rivals), "other blocks"))
}

// overlapText says what adding a block would double, and what is missing without it.
func overlapText(o *object, rivals []*object, lacking []*lot) string {
	if o.doubt != "" {
		return fmt.Sprintf("it may share profiles with %s; %s", cmp.Or(names(rivals), "other blocks"), o.doubt)
	}
	shared, tenants := 0, map[string]bool{}
	for _, l := range filter(o.holds, (*lot).kept) {
		shared += l.profiles
	}
	for _, l := range lacking {
		tenants[l.service.tenant] = true
	}
	more := ""
	if len(tenants) > 1 {
		more = fmt.Sprintf(" (%d tenants in all)", len(tenants))
	}
	return fmt.Sprintf("%d of its profiles are in %s, but the index lacks others, such as those of service %q of tenant %q%s",
		shared, names(rivals), lacking[0].service.name, lacking[0].service.tenant, more)
}

// waits reports whether a chosen block is left to its writer. A young result of older blocks is not, because these are
// left out in its favour.
func (r *run) waits(o *object) bool {
	return r.young(o) && !slices.ContainsFunc(o.rivals, func(rival *object) bool { return !r.young(rival) })
}

func (r *run) young(o *object) bool {
	return r.options.Restored == nil && r.options.Now.Sub(o.entry.Modified) < r.options.MinAge
}

// rejectedKey returns the key that the block's dead letter has below dlq-rejected/.
func rejectedKey(o *object) string {
	letter := blockobject.DeadLetterOf(o.block.TenantName(), o.location.Shard, o.block.GetCompactionLevel(), o.location.ID)
	return "dlq-rejected/" + strings.TrimPrefix(letter.Name(), "dlq/")
}
