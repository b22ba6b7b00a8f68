package rebuild

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Leftover is an object that can be deleted: it is not indexed, and each of its profiles is deleted or in an indexed block.
type Leftover struct {
	Tenant       string // empty for segments
	Shard, Level uint32
	ID           string
	Bytes        uint64
	// Undoable is set if an undo of retention must still be able to save the object.
	Undoable bool
}

func (o *object) leftover() Leftover {
	leftover := Leftover{Tenant: o.location.Tenant(), Shard: o.location.Shard, ID: o.location.ID.String(), Bytes: uint64(o.entry.Size)}
	switch {
	case o.block != nil:
		leftover.Tenant, leftover.Level = o.block.TenantName(), o.level()
	case o.location.Kind == blockobject.Block:
		leftover.Level = 1 // Objects of all higher levels have the same kind of name.
	}
	return leftover
}

// findLeftovers gives the verdict Superfluous to the objects that are proven leftovers, and reports them. The verdicts that the
// objects already have only select the candidates. Those verdicts are no proof that an object can be deleted, because they rely on
// time ranges, and on blocks that are not in the index.
func (r *run) findLeftovers(ctx context.Context, all []*object, findings []Finding) (err error) {
	unneeded := func(o *candidate) bool {
		verdict := findings[o.number].Verdict
		return o.removable() && verdict != "" || verdict == Compacted || verdict == Unfinished || verdict == Repeated
	}
	c := newComparison(&r.facts, all, func(o *candidate) bool { return o.served() || unneeded(o) })
	candidates := filter(c.all, unneeded)
	for _, o := range candidates {
		if !r.options.young(o.object) && !o.removable() {
			c.wantAll(o)
		}
	}
	if err := r.readProfiles(ctx, c); err != nil {
		return err
	}
	c.listLots()
	var scheduled Tombstones
	if fetch := r.options.CurrentTombstones; fetch != nil && len(candidates) > 0 {
		if scheduled, err = fetch(ctx); err != nil {
			return err
		}
	}
	for _, o := range candidates {
		f := &findings[o.number]
		if scheduled.cover(o.location) {
			*f = Finding{Verdict: Tombstoned, Object: f.Object}
		} else if reason := c.reasonToKeep(o); reason != "" {
			f.Detail = "not deleted: " + reason
		} else {
			*f = Finding{Verdict: Superfluous, Object: f.Object}
			r.options.Leftover(o.leftover())
		}
	}
	return nil
}

// reasonToKeep returns the reason why an unindexed object must stay, or "" if all its profiles are in indexed blocks.
func (c *comparison) reasonToKeep(o *candidate) string {
	if c.options.young(o.object) {
		return "the object is younger than -min-age"
	}
	if o.removable() {
		return ""
	}
	if o.unreadable || slices.ContainsFunc(c.cover.neighbours(o), func(n *candidate) bool { return n.served() && n.unreadable }) {
		return "the object's profiles, or those of a block with an overlapping time range, cannot be read"
	}
	read := map[datasetKey]bool{}
	for _, l := range o.holds {
		// A running or repeated job over the earlier block may produce a result with exactly this object's name.
		if sources := filter(l.sourcesOf(o), (*candidate).served); len(sources) > 0 {
			return "a compaction job may still produce this object from block " + sources[0].block.Id +
				"; run the command again once that block is compacted"
		}
		for _, service := range l.services {
			read[datasetKey{l.tenant, service}] = true
		}
	}
	empty := func(d *metastorev1.Dataset) bool { return !read[datasetOf(o.block, d)] }
	if slices.ContainsFunc(profileDatasets(o.block), empty) || len(read) == 0 {
		return "the object has no profiles to compare"
	}
	if lacking := filter(o.holds, func(l *lot) bool { return len(o.copiesOf(l)) == 0 }); len(lacking) > 0 {
		return fmt.Sprintf("%d profiles of %s are in no indexed block", lacking[0].profiles, strings.Join(lacking[0].services, ", "))
	}
	return ""
}
