package rebuild

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/skerrydb/skerry/cmd/internal/migrate/copies"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Leftover is an object that can be deleted: it is not indexed, and each of its profiles is deleted or in an indexed block.
type Leftover struct {
	Tenant       string // empty for segments
	Shard, Level uint32
	ID           string
	Bytes        uint64
}

func (o *object) leftover() Leftover {
	return Leftover{Tenant: blockobject.Tenant(o.block), Shard: o.block.Shard, Level: o.level(), ID: o.block.Id, Bytes: uint64(o.entry.Size)}
}

// findLeftovers gives the verdict Superfluous to the objects that are proven leftovers, and reports them. The verdicts that the
// objects already have only select the candidates. Those verdicts are no proof that an object can be deleted, because they rely on
// time ranges, and on blocks that are not in the index.
func (r *run) findLeftovers(ctx context.Context, indexed cover, found []*judged) error {
	p := &proof{run: r, indexed: indexed, keepReasons: map[*object]string{}}
	var candidates []*judged
	// Group the candidates' datasets by tenant and name. Each group is then compared in time order, so that the profiles of each
	// indexed block are read only once.
	datasets := map[datasetKey][]span{}
	for _, j := range found {
		if !j.deleted && j.verdict != Compacted && j.verdict != Unfinished && j.verdict != Repeated {
			continue
		}
		candidates = append(candidates, j)
		own := profileDatasets(j.block)
		if r.young(j.object) {
			p.doubt(j.object, "the object is younger than -min-age")
		} else if len(own) == 0 && !j.deleted {
			p.doubt(j.object, "the object has no profiles to compare")
		}
		for _, dataset := range own {
			key := datasetOf(j.block, dataset)
			datasets[key] = append(datasets[key], span{of: j.object, dataset: dataset})
		}
	}
	if err := each(ctx, min(r.options.Concurrency, comparedMax), slices.Collect(maps.Values(datasets)), p.examine); err != nil {
		return err
	}
	var scheduled Tombstones
	if fetch := r.options.CurrentTombstones; fetch != nil && len(candidates) > 0 {
		var err error
		if scheduled, err = fetch(ctx); err != nil {
			return err
		}
	}
	for _, j := range candidates {
		if scheduled.cover(j.location) {
			j.verdict, j.detail, j.object.doubt = Tombstoned, "", ""
			continue
		}
		if doubt := p.keepReasons[j.object]; doubt != "" {
			j.detail = "not deleted: " + doubt
			continue
		}
		j.verdict, j.detail, j.object.doubt = Superfluous, "", ""
		r.options.Leftover(j.leftover())
	}
	return nil
}

// proof collects the reasons for which objects of one shard must stay.
type proof struct {
	*run
	indexed cover

	keepReasonsMu sync.Mutex
	keepReasons   map[*object]string
}

func (p *proof) doubt(o *object, reason string) {
	p.keepReasonsMu.Lock()
	defer p.keepReasonsMu.Unlock()
	p.keepReasons[o] = reason
}

func (p *proof) mustKeep(o *object) bool {
	p.keepReasonsMu.Lock()
	defer p.keepReasonsMu.Unlock()
	return p.keepReasons[o] != ""
}

// examine checks whether the profiles of the given datasets are all in indexed blocks. The datasets must have the same tenant and
// name, and be sorted oldest first.
func (p *proof) examine(ctx context.Context, datasets []span) error {
	known := map[*metastorev1.Dataset]copies.Profiles{}
	for _, candidate := range datasets {
		if p.mustKeep(candidate.of) {
			continue
		}
		holders := p.indexed.beside(candidate.of, candidate.dataset)
		maps.DeleteFunc(known, func(dataset *metastorev1.Dataset, _ copies.Profiles) bool {
			return !slices.ContainsFunc(holders, func(s span) bool { return s.dataset == dataset })
		})
		doubt, err := p.compare(ctx, candidate, holders, known)
		if unreadable(err) {
			doubt = "the object's profiles, or those of a block with an overlapping time range, cannot be read"
		} else if err != nil {
			return err
		}
		if doubt != "" {
			p.doubt(candidate.of, doubt)
		}
	}
	return nil
}

// compare returns the reason why the object of a candidate dataset must stay. It returns "" if all of the dataset's profiles are in
// the holders, which are the indexed datasets that overlap it in time. The parameter "known" caches the holders' profiles.
func (p *proof) compare(ctx context.Context, candidate span, holders []span, known map[*metastorev1.Dataset]copies.Profiles) (string, error) {
	own, err := p.profiles(ctx, candidate.of, candidate.dataset)
	if err != nil {
		return "", err
	}
	if len(own) == 0 {
		return "the object has no profiles to compare", nil
	}
	lacking := slices.Clone(own)
	for _, holder := range holders {
		theirs, cached := known[holder.dataset]
		if !cached {
			if theirs, err = p.profiles(ctx, holder.of, holder.dataset); err != nil {
				return "", err
			}
			known[holder.dataset] = theirs
		}
		// A running or repeated job over the earlier block may produce a result with exactly this object's name.
		if holder.of.precedes(candidate.of) && slices.ContainsFunc(own, theirs.Has) {
			return fmt.Sprintf("a compaction job may still produce this object from block %s; run the command again once that block is compacted",
				holder.of.block.Id), nil
		}
		if holder.of.intact() {
			lacking = slices.DeleteFunc(lacking, theirs.Has)
		}
	}
	if len(lacking) > 0 {
		return fmt.Sprintf("%d profiles of %s are in no indexed block", len(lacking), text(candidate.of.block, candidate.dataset.Name)), nil
	}
	return "", nil
}
