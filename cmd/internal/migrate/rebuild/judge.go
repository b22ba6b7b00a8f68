package rebuild

import (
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

// judge gives each selected object a verdict, based on names, sizes and times. The objects must be sorted oldest first.
func (r *run) judge(all []*object) []*judged {
	indexed := newCover(slices.Collect(func(yield func(*object) bool) {
		for _, o := range all {
			if o.indexed && !yield(o) {
				return
			}
		}
	}))
	// Results of unfinished jobs are left out, so that they do not make their sources look compacted.
	var rest []*object
	byTimes := !r.options.Doubtful && r.options.Restored == nil
	verdicts := map[*object]Verdict{}
	for _, o := range all {
		if byTimes && !o.indexed && indexed.sourceOf(o) != nil {
			verdicts[o] = Unfinished
			continue
		}
		rest = append(rest, o)
	}
	cover := newCover(rest)
	var found []*judged
	for _, o := range all {
		if !r.asked(o) || !r.ofTenant(o) || o.judged {
			continue
		}
		o.judged = true
		j := &judged{object: o, verdict: verdicts[o]}
		found = append(found, j)
		switch {
		case !o.indexed && r.options.Tombstones.cover(o.location):
			j.verdict = Tombstoned
		case j.verdict != "":
		case o.indexed && o.block.Size != 0 && o.block.Size != uint64(o.entry.Size):
			j.verdict, j.detail = Resized, fmt.Sprintf("the object has %d bytes, but the index says %d", o.entry.Size, o.block.Size)
		case o.indexed:
			j.verdict = Indexed
		case byTimes && cover.covers(o):
			j.verdict = Compacted
		case slices.Contains(r.quarantined, o.location.ID.String()):
			j.verdict, j.detail = Quarantined, "an earlier attempt to add this block made a replica stop; "+
				"once the cause is fixed, run: skerry dlq retry "+rejectedKey(o)
		case r.young(o):
			j.verdict = Young
		default:
			j.verdict = Missing
		}
	}
	return found
}

func (r *run) young(o *object) bool {
	return r.options.Restored == nil && r.options.Now.Sub(o.entry.Modified) < r.options.MinAge
}

// ofTenant reports whether an object has data of the tenant that Options.Tenant selects.
func (r *run) ofTenant(o *object) bool {
	if r.options.Tenant == "" || o.location.Kind == blockobject.Block {
		return true
	}
	for _, dataset := range o.block.Datasets {
		if text(o.block, dataset.Tenant) == r.options.Tenant {
			return true
		}
	}
	return false
}

// rejectedKey returns the key that the block's dead letter has below dlq-rejected/.
func rejectedKey(o *object) string {
	letter := blockobject.DeadLetterOf(o.block.TenantName(), o.location.Shard, o.block.GetCompactionLevel(), o.location.ID)
	return "dlq-rejected/" + strings.TrimPrefix(letter.Name(), "dlq/")
}
