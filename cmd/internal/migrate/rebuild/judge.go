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

// judge gives each selected object a verdict, based on its name, its size and whether it was compacted (see succession).
func (r *run) judge(all []*object) []*judged {
	var found []*judged
	for _, o := range all {
		if !r.asked(o) || !r.ofTenant(o) || o.judged {
			continue
		}
		o.judged = true
		j := &judged{object: o}
		found = append(found, j)
		switch {
		case !o.indexed && r.options.Tombstones.cover(o.location):
			j.verdict = Tombstoned
		case o.pending:
			j.verdict = Unfinished
		case o.indexed && !o.intact():
			j.verdict, j.detail = Resized, fmt.Sprintf("the object has %d bytes, but the index says %d", o.entry.Size, o.block.Size)
		case o.indexed:
			j.verdict = Indexed
		case o.succeeded:
			j.verdict = Compacted
		case o.unfinished:
			j.verdict, j.detail = Repeated, "its profiles are in other blocks"
		case slices.Contains(r.quarantined, o.location.ID.String()):
			j.verdict, j.detail = Quarantined, "an earlier attempt to add this block made a replica stop; "+
				"once the cause is fixed, run: skerry dlq retry "+rejectedKey(o)
		case r.young(o) && o.block.CompactionLevel == 0:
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
