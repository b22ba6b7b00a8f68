package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skerrydb/skerry/internal/patterns"
	"github.com/skerrydb/skerry/internal/profileids"
	"github.com/skerrydb/skerry/internal/profileids/copies"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file decides whether Skerry may remove a block that the source no longer has. The absence alone is not enough, because a source
// that has lost its data lacks every block. The usual evidence is a successor: a compaction result that holds the block's data.

// results holds compacted blocks that the source has, by tenant and shard.
type results map[place][]*metastorev1.BlockMeta

func resultsAmong(listed blocks) results {
	r := results{}
	for _, block := range listed {
		r.add(block)
	}
	return r
}

func (r results) add(block *metastorev1.BlockMeta) {
	if block.GetCompactionLevel() > 0 {
		r[placeOf(block)] = append(r[placeOf(block)], block)
	}
}

// proof is the evidence that is required to accept a compaction result as a block's successor.
type proof int

const (
	// byTimes accepts a result that spans the block's time range and whose id is not newer. It reads no object, but it is wrong for a
	// block that the source lost before it compacted the neighbouring blocks.
	byTimes proof = iota
	// byProfilesIfReadable requires all profiles, and falls back on byTimes if the profiles have an unknown format.
	byProfilesIfReadable
	byProfiles
)

// proofFor returns the evidence that is required for a block that only Skerry has. Time ranges are enough only for a block that was
// copied from the source, if this run has completed a full pass, and that pass did not already find the block missing in the source.
func (m *Mirror) proofFor(block *metastorev1.BlockMeta) proof {
	if !m.isCopy(block) {
		return byProfiles
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.orphans == nil || m.orphans[block.GetId()] != nil {
		return byProfilesIfReadable
	}
	return byTimes
}

// isCopy reports whether a block was copied from the source. That is so for all blocks except the segments that Skerry's own clients added.
func (m *Mirror) isCopy(block *metastorev1.BlockMeta) bool {
	return block.GetCompactionLevel() > 0 || m.state.remembers(block.GetId())
}

// compacted reports whether the given compaction results hold a block's data.
func (m *Mirror) compacted(ctx context.Context, block *metastorev1.BlockMeta, among results, needed proof) (bool, error) {
	id, _ := metastorev1.ParseID(block.GetId()) // Skerry lists only valid ids.
	// A result's id has the time of its first source. That is the oldest one, unless blocks were queued out of order.
	var spanned, inOrder, higher bool
	for _, dataset := range block.GetDatasets() {
		for _, result := range among.around(block, dataset) {
			spanned = true
			if resultID, err := metastorev1.ParseID(result.GetId()); err == nil && resultID.Time() <= id.Time() {
				inOrder = true
				higher = higher || result.GetCompactionLevel() > block.GetCompactionLevel()
			}
		}
	}
	if !spanned || (needed == byTimes && higher) {
		return spanned, nil
	}
	likenesses, err := m.compareAll(ctx, block, func(d *metastorev1.Dataset) ([]*metastorev1.BlockMeta, error) {
		known := among.around(block, d)
		if slices.ContainsFunc(known, func(result *metastorev1.BlockMeta) bool { return len(sameService(result, block, d)) > 0 }) {
			return known, nil
		}
		// A pass queries one tenant at a time, and gets only the datasets of some time.
		listed, err := m.source.query(ctx, &metastorev1.QueryMetadataRequest{
			TenantId: []string{block.StringAt(d.GetTenant())}, Query: "{}",
			StartTime: d.GetMinTime(), EndTime: max(d.GetMaxTime(), int64(id.Time())),
		})
		return append(known, resultsAmong(listed).around(block, d)...), err
	})
	if errors.Is(err, profileids.ErrUnreadable) || errors.Is(err, objects.ErrUnreadable) {
		return inOrder && needed != byProfiles, nil
	}
	// The results were made from the block if they share a profile with it, or if the source has replaced the block.
	source := slices.Contains(likenesses, copies.Same) || needed != byProfiles
	return allFound(likenesses, copies.Evidence{Source: source}), err
}

// around returns the results that may have been made from a block, and span one of its datasets.
func (r results) around(block *metastorev1.BlockMeta, d *metastorev1.Dataset) (found []*metastorev1.BlockMeta) {
	for _, result := range r[place{block.StringAt(d.GetTenant()), block.GetShard()}] {
		if result.GetMinTime() <= d.GetMinTime() && result.GetMaxTime() >= d.GetMaxTime() && mayReplace(result, block) {
			found = append(found, result)
		}
	}
	return found
}

// allFound reports whether the rule of package copies finds each profile in another block. The mirror cannot ask an
// operator, so it keeps a block that is in doubt.
func allFound(likenesses []copies.Likeness, e copies.Evidence) bool {
	return len(likenesses) > 0 && copies.Judge(slices.Min(likenesses), e) == copies.Yes
}

// compareAll returns the likenesses that occur between a block's profiles and those of other blocks. The function others
// returns the candidates for one dataset. The result is empty as soon as a profile has no similar one.
func (m *Mirror) compareAll(
	ctx context.Context, block *metastorev1.BlockMeta, others func(*metastorev1.Dataset) ([]*metastorev1.BlockMeta, error),
) (all []copies.Likeness, err error) {
	for _, dataset := range m.deleted.visible(block).GetDatasets() {
		if !profileids.Has(dataset) {
			continue
		}
		candidates, err := others(dataset)
		if err != nil {
			return nil, err
		}
		likenesses, err := m.compare(ctx, block, dataset, candidates, false)
		if slices.Contains(likenesses, copies.SameTotal) {
			likenesses, err = m.compare(ctx, block, dataset, candidates, true)
		}
		rewritten := slices.ContainsFunc(candidates, func(other *metastorev1.BlockMeta) bool {
			return block.GetCompactionLevel() > 0 && other.GetCompactionLevel() == block.GetCompactionLevel()
		})
		switch {
		case errors.Is(err, objects.ErrNotFound):
			return nil, nil
		case err == nil && len(likenesses) == 0 && rewritten: // The source has deleted this service.
		case err != nil, len(likenesses) == 0, slices.Contains(likenesses, copies.Different):
			return nil, err
		}
		all = slices.Compact(slices.Sorted(slices.Values(append(all, likenesses...))))
	}
	return all, nil
}

// compare returns the likeness of each profile of a dataset to the most similar one in other blocks. It returns nothing
// if none of these has the dataset's service.
func (m *Mirror) compare(
	ctx context.Context, block *metastorev1.BlockMeta, dataset *metastorev1.Dataset, others []*metastorev1.BlockMeta,
	withContents bool,
) (likenesses []copies.Likeness, err error) {
	var own copies.Profiles
	for _, other := range others {
		for _, theirs := range sameService(other, block, dataset) {
			if own == nil {
				name := objectName(placeOf(block), block.GetId())
				if own, err = copies.Read(ctx, m.options.Bucket, name, dataset, withContents, nil); err != nil {
					return nil, err
				}
				likenesses = make([]copies.Likeness, len(own))
			}
			name := objectName(placeOf(other), other.GetId())
			profiles, err := copies.Read(ctx, m.options.Bucket, name, theirs, withContents, nil)
			if err != nil && !errors.Is(err, objects.ErrNotFound) {
				return nil, err
			}
			for i, p := range own {
				likenesses[i] = max(likenesses[i], profiles.Find(p))
			}
		}
	}
	return likenesses, nil
}

// sameService returns the datasets of another block that have the name of a block's dataset.
func sameService(other, block *metastorev1.BlockMeta, d *metastorev1.Dataset) []*metastorev1.Dataset {
	return slices.DeleteFunc(slices.Clone(other.GetDatasets()), func(theirs *metastorev1.Dataset) bool {
		return other.StringAt(theirs.GetName()) != block.StringAt(d.GetName())
	})
}

// mayReplace reports whether a result's level and id allow that it was made from a block. A rewrite that deletes a
// service keeps the level, and the time in the id.
func mayReplace(result, block *metastorev1.BlockMeta) bool {
	if result.GetCompactionLevel() != block.GetCompactionLevel() {
		return result.GetCompactionLevel() > block.GetCompactionLevel()
	}
	resultID, _ := metastorev1.ParseID(result.GetId())
	id, _ := metastorev1.ParseID(block.GetId())
	return resultID != id && resultID.Time() == id.Time()
}

// parallelReads limits the blocks that are examined concurrently, because each may need requests to the bucket.
const parallelReads = 16

// judgeAll calls a function concurrently for all values, and returns its results in their order.
func judgeAll[T any](ctx context.Context, all []T, judge func(context.Context, T) (bool, error)) ([]bool, error) {
	verdicts := make([]bool, len(all))
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(parallelReads)
	for i, value := range all {
		group.Go(func() (err error) {
			if err = ctx.Err(); err == nil {
				verdicts[i], err = judge(ctx, value)
			}
			return err
		})
	}
	return verdicts, group.Wait()
}

// orphan is a block that Skerry has and the source lacks, and for which no compaction result was found in the source.
type orphan struct {
	at place
	id string
	// tenants lists the tenants that have data in the block, and newest is the end of the block's time range.
	tenants []string
	newest  time.Time
	// hasObject is set if a listing of the bucket has shown the block's object.
	hasObject bool
	// own is set for a segment that a client has added to Skerry. The source need not have it.
	own bool
}

func (m *Mirror) newOrphan(at place, block *metastorev1.BlockMeta) *orphan {
	o := &orphan{at: at, id: block.GetId(), newest: time.UnixMilli(block.GetMaxTime()), own: !m.isCopy(block)}
	for _, dataset := range block.GetDatasets() {
		o.tenants = append(o.tenants, block.StringAt(dataset.GetTenant()))
	}
	slices.Sort(o.tenants)
	o.tenants = slices.Clone(slices.Compact(o.tenants))
	return o
}

func (o *orphan) String() string {
	return fmt.Sprintf("%s of tenant %q, shard %d", o.id, o.at.tenant, o.at.shard)
}

// tenantPeriodsMax limits how many per-tenant retention periods are requested from Skerry.
const tenantPeriodsMax = 10_000

// retention returns Skerry's retention periods, which the manual requires to be the same as Pyroscope's. It may return nil.
func (m *Mirror) retention(ctx context.Context) (*nodev1.RetentionPeriods, error) {
	response, err := m.skerry.admin.PlanRetention(ctx, &adminv1.PlanRetentionRequest{Limit: tenantPeriodsMax, Tenant: patterns.NoTenant})
	for _, group := range response.GetGroups() {
		if group.GetError() == "" {
			return group.GetPlan().GetPeriods(), nil
		}
	}
	return nil, errors.Join(err, groupError(response.GetGroups()))
}

// expired reports whether the data of all the orphan's tenants is past their retention periods. That includes a segment whose
// tenants were all deleted.
func (o *orphan) expired(periods *nodev1.RetentionPeriods) bool {
	for _, tenant := range o.tenants {
		period := periods.GetDefaultPeriod()
		if i := slices.IndexFunc(periods.GetTenants(), func(p *nodev1.TenantPeriod) bool { return p.GetTenant() == tenant }); i >= 0 {
			period = periods.GetTenants()[i].GetPeriod()
		} else if periods.GetTruncated() || patterns.Among(periods.GetPatterns()).For(tenant) != "" {
			return false
		}
		if period <= 0 || time.Since(o.newest) < time.Duration(period) {
			return false
		}
	}
	return true
}

// explained reports whether the source has a good reason to lack an orphan: the block has expired, or its object is gone.
func (m *Mirror) explained(ctx context.Context, o *orphan, periods *nodev1.RetentionPeriods) (bool, error) {
	if expired := !o.own && o.expired(periods); expired || o.hasObject {
		return expired, nil
	}
	// A listing may lag, so it does not prove that an object is gone.
	_, err := m.options.Bucket.Attributes(ctx, objectName(o.at, o.id))
	if errors.Is(err, objects.ErrNotFound) {
		return true, nil
	}
	return false, err
}

// judgeOrphans ends a full pass. It removes from Skerry the orphans that have expired or have no object, and returns how many copied blocks remain
// unexplained. It reports these to the operator only if the previous pass found them too, because one pass is not a snapshot and can miss a compaction result.
func (m *Mirror) judgeOrphans(ctx context.Context, orphans map[string]*orphan) (int, error) {
	all := slices.Collect(maps.Values(orphans))
	var periods *nodev1.RetentionPeriods
	var err error
	if slices.ContainsFunc(all, func(o *orphan) bool { return !o.own }) {
		if periods, err = m.retention(ctx); err != nil {
			return 0, err
		}
	}
	explained, err := judgeAll(ctx, all, func(ctx context.Context, o *orphan) (bool, error) { return m.explained(ctx, o, periods) })
	if err != nil {
		return 0, err
	}
	going, left := suspects{}, map[string]*orphan{}
	var confirmed []*orphan
	for i, o := range all {
		switch {
		case explained[i]:
			going[o.at] = append(going[o.at], o.id)
		case !o.own:
			left[o.id] = o
			if m.orphans[o.id] != nil {
				confirmed = append(confirmed, o)
			}
		}
	}
	if len(confirmed) > 0 && len(confirmed) <= m.options.DropUnexplained {
		for _, o := range confirmed {
			going[o.at] = append(going[o.at], o.id)
			delete(left, o.id)
		}
		m.notef("-drop-unexplained: removing %d blocks from Skerry's index; their objects stay", len(confirmed))
		m.options.DropUnexplained, confirmed = m.options.DropUnexplained-len(confirmed), nil
	}
	if err := m.forgetOrphans(ctx, going); err != nil {
		return 0, err
	}
	m.mu.Lock()
	m.orphans = left
	m.mu.Unlock()
	m.unexplained = nil
	m.metrics.unexplained.Set(float64(len(confirmed)))
	if len(confirmed) > 0 {
		m.unexplained = fmt.Errorf("%d blocks that Skerry has are missing in %s, although they were neither compacted nor have they expired, "+
			"for example %s; they stay in Skerry; if that metastore has lost data, see docs/switching.md; "+
			"if they were removed on purpose, run the command once with -drop-unexplained %d", len(confirmed), m.source, confirmed[0], len(confirmed))
	}
	return len(left), nil
}

func (m *Mirror) forgetOrphans(ctx context.Context, going suspects) error {
	if len(going) == 0 {
		return nil
	}
	// Every object is missing in a folder that has been unmounted, so check that the bucket still has the mirror's records.
	if err := m.state.confirm(ctx); err != nil {
		return err
	}
	if err := m.copying.Acquire(ctx, 1); err != nil {
		return err
	}
	defer m.copying.Release(1)
	return m.forget(ctx, going, false)
}
