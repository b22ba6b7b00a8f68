package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild/profileids"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// This file decides whether Skerry may forget a block that the source no longer has. The absence alone is no reason, because a
// source that has lost its data lacks every block.

// results holds compacted blocks that the source has, by tenant and shard.
type results map[place][]*metastorev1.BlockMeta

func (r results) add(block *metastorev1.BlockMeta) {
	if block.GetCompactionLevel() > 0 {
		r[placeOf(block)] = append(r[placeOf(block)], block)
	}
}

// compacted reports whether one of the results is a successor of a block. One dataset is enough, because a job replaces its
// sources for all their tenants at once.
func (m *Mirror) compacted(ctx context.Context, block *metastorev1.BlockMeta, among results) (bool, error) {
	id, _ := metastorev1.ParseID(block.GetId()) // Skerry lists only valid ids.
	type pair struct {
		dataset *metastorev1.Dataset
		result  *metastorev1.BlockMeta
	}
	var newer []pair
	for _, dataset := range block.GetDatasets() {
		for _, result := range among[place{block.StringAt(dataset.GetTenant()), block.GetShard()}] {
			if result.GetCompactionLevel() <= block.GetCompactionLevel() || result.GetMinTime() > dataset.GetMinTime() || result.GetMaxTime() < dataset.GetMaxTime() {
				continue
			}
			// A result's id has the time of its first source, which is usually the oldest one.
			if resultID, err := metastorev1.ParseID(result.GetId()); err == nil && resultID.Time() <= id.Time() {
				return true, nil
			}
			if profileids.Has(dataset) && !slices.ContainsFunc(newer, func(p pair) bool { return p.result == result }) {
				newer = append(newer, pair{dataset, result})
			}
		}
	}
	// A newer result has the block's data if the block was queued out of order. But it may also be one that an emptied source has
	// made of late data, so the profiles decide.
	for _, p := range newer {
		if held, err := m.holds(ctx, p.result, block, p.dataset); held || err != nil {
			return held, err
		}
	}
	return false, nil
}

// holds reports whether a result has a profile of a dataset of another block.
func (m *Mirror) holds(ctx context.Context, result, block *metastorev1.BlockMeta, dataset *metastorev1.Dataset) (bool, error) {
	i := slices.IndexFunc(result.GetDatasets(), func(d *metastorev1.Dataset) bool {
		return result.StringAt(d.GetName()) == block.StringAt(dataset.GetName())
	})
	if i < 0 {
		return false, nil
	}
	own, ownErr := profileids.Read(ctx, m.options.Bucket, objectName(placeOf(block), block.GetId()), dataset)
	theirs, err := profileids.Read(ctx, m.options.Bucket, objectName(placeOf(result), result.GetId()), result.GetDatasets()[i])
	if err = errors.Join(ownErr, err); errors.Is(err, objects.ErrNotFound) || errors.Is(err, profileids.ErrUnreadable) {
		return false, nil
	}
	return len(own) > 0 && slices.Contains(theirs, own[0]), err
}

// orphan is a block of Skerry that the source lacks, and for which no successor was seen.
type orphan struct {
	at place
	id string
	// tenants have data in the block, and newest is when that data ends.
	tenants []string
	newest  time.Time
	// hasObject is set if a listing of the bucket has shown the block's object.
	hasObject bool
}

func newOrphan(at place, block *metastorev1.BlockMeta) *orphan {
	o := &orphan{at: at, id: block.GetId(), newest: time.UnixMilli(block.GetMaxTime())}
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

// tenantPeriodsMax is the highest number of tenants with a retention period of their own that Skerry lists.
const tenantPeriodsMax = 10_000

// retention returns Skerry's retention periods, which the manual requires to be the same as Pyroscope's. It may return nil.
func (m *Mirror) retention(ctx context.Context) (*nodev1.RetentionPeriods, error) {
	response, err := m.skerry.admin.PlanRetention(ctx, &adminv1.PlanRetentionRequest{Limit: tenantPeriodsMax})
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
		} else if periods.GetTruncated() {
			return false
		}
		if period <= 0 || time.Since(o.newest) < time.Duration(period) {
			return false
		}
	}
	return true
}

// explained reports whether an orphan has expired, or has no object any more.
func (m *Mirror) explained(ctx context.Context, o *orphan, periods *nodev1.RetentionPeriods) (bool, error) {
	if expired := o.expired(periods); expired || o.hasObject {
		return expired, nil
	}
	// A listing may lag, so it does not prove that an object is gone.
	_, err := m.options.Bucket.Attributes(ctx, objectName(o.at, o.id))
	if errors.Is(err, objects.ErrNotFound) {
		return true, nil
	}
	return false, err
}

// judgeOrphans ends a full pass. It forgets the orphans for which there is evidence, and returns the number of the others. It
// reports those of them that the previous pass has found too: a single pass can miss a successor, because it is not a snapshot.
func (m *Mirror) judgeOrphans(ctx context.Context, orphans map[string]*orphan) (int, error) {
	var periods *nodev1.RetentionPeriods
	var err error
	if len(orphans) > 0 {
		if periods, err = m.retention(ctx); err != nil {
			return 0, err
		}
	}
	going := suspects{}
	var confirmed []*orphan
	for id, o := range orphans {
		switch explained, err := m.explained(ctx, o, periods); {
		case err != nil:
			return 0, err
		case explained:
			going[o.at] = append(going[o.at], id)
			delete(orphans, id)
		case m.orphans[id] != nil:
			confirmed = append(confirmed, o)
		}
	}
	if len(confirmed) > 0 && len(confirmed) <= m.options.DropUnexplained {
		for _, o := range confirmed {
			going[o.at] = append(going[o.at], o.id)
			delete(orphans, o.id)
		}
		m.notef("-drop-unexplained: removing %d blocks from Skerry's index; their objects stay", len(confirmed))
		m.options.DropUnexplained, confirmed = m.options.DropUnexplained-len(confirmed), nil
	}
	if err := m.forgetOrphans(ctx, going); err != nil {
		return 0, err
	}
	m.orphans, m.unexplained = orphans, nil
	m.metrics.unexplained.Set(float64(len(confirmed)))
	if len(confirmed) > 0 {
		m.unexplained = fmt.Errorf("%d blocks that Skerry has are missing in %s, although they were neither compacted nor have they expired, "+
			"for example %s; they stay in Skerry; if that metastore has lost data, see docs/switching.md; "+
			"if they were removed on purpose, run the command once with -drop-unexplained %d", len(confirmed), m.source, confirmed[0], len(confirmed))
	}
	return len(orphans), nil
}

func (m *Mirror) forgetOrphans(ctx context.Context, going suspects) error {
	if len(going) == 0 {
		return nil
	}
	// Every object is missing in a folder that has been unmounted, so check that the bucket still has the mirror's records.
	if err := m.state.confirm(ctx); err != nil {
		return err
	}
	if err := m.copying.acquire(ctx); err != nil {
		return err
	}
	defer m.copying.release()
	return m.forget(ctx, going, false)
}
