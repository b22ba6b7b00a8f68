package statemachine

import (
	"context"
	"math"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/internal/deletions"
	"github.com/skerrydb/skerry/statemachine/tombstones"
)

// withoutServices returns a function that removes deleted services from an encoded block, and passes the block to take.
func withoutServices(deleted raftlogv1.ServiceCutoffs, take func([]byte) error) func([]byte) error {
	return func(encoded []byte) error {
		block := &metastorev1.BlockMeta{}
		err := block.UnmarshalVT(encoded)
		if visible := deleted.Visible(block); err == nil && visible != block {
			encoded, err = visible.MarshalVT()
		}
		if err != nil {
			return err
		}
		return take(encoded)
	}
}

// DeletedServices lists the deleted services that the group knows.
func (v View) DeletedServices() ([]*raftlogv1.DeletedService, error) {
	services, err := deletions.Services(v.tx)
	return services.List(), err
}

// EachServiceDeletion calls fn with the record of each tenant that had services deleted from its own blocks.
func (v View) EachServiceDeletion(fn func(tenant string, record *raftlogv1.Deletion)) error {
	return deletions.Each(v.tx, ofTenants, nil, func(tenant string, record *raftlogv1.Deletion) {
		if len(record.GetServices()) > 0 {
			fn(tenant, record)
		}
	})
}

// CutoffsOf returns the sorted cutoff times of a tenant's deleted services. For the empty tenant, it returns those of all deletions in segments.
// The caller must not change the result.
func (v View) CutoffsOf(tenant string) (cutoffs []uint64, err error) {
	if tenant == "" {
		all, err := v.memory.cutoffsAt(v.tx, v.Applied)
		return all.times, err
	}
	record, err := deletions.Row(v.tx, ofTenants, tenant)
	for _, s := range record.GetServices() {
		cutoffs = append(cutoffs, s.GetUntil())
	}
	slices.Sort(cutoffs)
	return cutoffs, err
}

// ServiceDeletions finds what is left of a deleted tenant, and of its deleted services. It returns a *nodev1.ListServiceDeletionsResponse.
type ServiceDeletions struct {
	Context context.Context
	// All ranges must be of one keyspace.
	Ranges []*clusterv1.RangeRef
	Tenant string
	// Preview, if set, selects all blocks of this one service in the Window instead, whether it was deleted or not.
	Preview string
	Window  raftlogv1.Window
	// PreviewTenant is like Preview, but for the whole tenant.
	PreviewTenant bool
	// Format is the cluster's data format, which decides whether the previewed deletion is possible.
	Format uint32
	// Found, if not nil, is called for each block. The block may lack the datasets of other services.
	Found func(*metastorev1.BlockMeta)
}

func (q ServiceDeletions) read(v *view) (any, error) {
	response := &nodev1.ListServiceDeletionsResponse{}
	if err := v.owns(q.Ranges...); err != nil || len(q.Ranges) == 0 {
		return response, err
	}
	keyspace := q.Ranges[0].GetKeyspace()
	record, err := deletions.Row(v.tx, keyspace, q.Tenant)
	if err != nil {
		return nil, err
	}
	if q.Preview == "" && q.Found == nil {
		if response.Tenant, err = q.ofTenant(v, record); err != nil || q.PreviewTenant {
			return response, err
		}
	}
	for _, s := range record.GetServices() {
		if q.Preview == "" || q.Preview == s.GetService() && q.Window == s.Window() {
			stopped := record.GetFutileRewrites() >= FutileRewritesMax
			response.Deletions = append(response.Deletions, &nodev1.ServiceDeletion{
				Service: s.Service, Until: s.Until, From: s.From, To: s.To, Stopped: stopped, Paused: v.header.paused,
			})
		}
	}
	if q.Preview != "" && len(response.Deletions) == 0 {
		response.Deletions = append(response.Deletions, &nodev1.ServiceDeletion{
			Service: q.Preview, From: q.Window.From, To: q.Window.To,
		})
		if err := checkRoom(KindIn(q.Format, raftlogv1.Kind_KIND_DELETE_SERVICE), len(record.GetServices()), record); err != nil {
			response.Deletions[0].Refusal = err.Error()
		}
	}
	if len(response.Deletions) == 0 {
		return response, nil
	}
	if err := q.countBlocks(v, response.Deletions); err != nil || q.Found != nil {
		return response, err
	}
	return response, q.countObjects(v, record.GetServicesAt(), response.Deletions)
}

// AwaitingRewrite returns the ids of a tenant's blocks that still hold deleted services. It fails while a range of the
// tenant changes its owner.
func (v View) AwaitingRewrite(ctx context.Context, tenant string) (map[string]bool, error) {
	ids := map[string]bool{}
	q := ServiceDeletions{Context: ctx, Tenant: tenant, Found: func(b *metastorev1.BlockMeta) { ids[b.GetId()] = true }}
	q.Ranges = v.rangesIn(clusterv1.TenantRef(tenant))
	reader, err := newView(v.tx, v.memory)
	if err == nil {
		_, err = q.read(reader)
	}
	return ids, err
}

// rateWindow is the time over which the rate of rewrites is measured. It is less than a tombstone's default delay.
const rateWindow = 10 * time.Minute

// countObjects adds the objects that await their deletion to the totals. The recent ones give the rate of the rewrites.
func (q ServiceDeletions) countObjects(v *view, deletedAt int64, totals []*nodev1.ServiceDeletion) error {
	inStreams := q.Ranges[0].GetKeyspace() == ofStreams
	now := v.header.logTime
	from := max(now-int64(rateWindow), deletedAt)
	recent := make([]uint64, len(totals))
	// With a short cleanup delay the window's first tombstones are gone, so the rate counts from the oldest that is left.
	oldest := max(from, now-int64(time.Minute))
	err := tombstones.NewView(v.tx).All(func(t *raftlogv1.Tombstone) bool {
		counts := t.GetTenant() == q.Tenant
		if counts && inStreams { // These are discarded results, unless the read of the tenant's ranges finds them here too.
			point := clusterv1.TenantPoint(q.Tenant, t.GetShard())
			counts = len(v.ranges.Overlapping(&clusterv1.RangeRef{Keyspace: ofTenants, Lo: point, Hi: point + 1})) == 0
		}
		if !counts && (t.GetTenant() != "" || !inStreams) {
			return true
		}
		expired := t.CoversPartition() || t.State(now) == raftlogv1.TombstoneUndoable
		for i, d := range totals {
			// Every later sweep would keep the deletion open, unless its tombstone says that it has the data. But a worker's
			// attempt resets a tombstone's time, so from then on it counts.
			vague := len(t.GetServices()) == 0
			if d.Service == "" {
				vague = t.CoversPartition()
			}
			if vague && t.Cancellable() && expired && sweptAfter(t, deletedAt) {
				continue
			}
			objects := objectsWith(t, q.Tenant, d)
			if expired {
				d.Expired = d.Expired || objects > 0
				continue
			}
			d.Tombstoned += objects
			if t.GetSince() >= from && !t.AwaitsConfirmation() && objects > 0 {
				recent[i] += objects
				oldest = min(oldest, t.GetSince())
			}
		}
		return true
	})
	for i, d := range totals {
		if recent[i] > 0 {
			d.Remaining = int64(d.Blocks) * ((now - oldest) / int64(recent[i]))
		}
	}
	return err
}

// sweptAfter reports whether retention has made a tombstone after the given log time.
func sweptAfter(t *raftlogv1.Tombstone, at int64) bool { return t.GetSince() > at+int64(RetentionKept) }

// createdAt returns the time of a stored id, which is always valid.
func createdAt(text string) uint64 {
	id, _ := metastorev1.ParseID(text)
	return id.Time()
}

// countBlock counts a block that holds deleted data.
func countBlock(total *nodev1.ServiceDeletion, block *metastorev1.BlockMeta) {
	total.Blocks, total.ObjectBytes = total.Blocks+1, total.ObjectBytes+block.GetSize()
	if block.TenantName() == "" {
		total.Segments++
	}
}

// objectsWith counts the objects of a tombstone that may hold deleted data. A whole partition counts as one.
func objectsWith(t *raftlogv1.Tombstone, tenant string, d *nodev1.ServiceDeletion) (objects uint64) {
	if !mayHold(t, d.Of(tenant)) {
		return 0
	}
	if t.CoversPartition() && t.GetPartition()*1000 <= d.GetUntil() {
		return 1
	}
	for _, text := range t.GetBlocks() {
		if createdAt(text) <= d.GetUntil() {
			objects++
		}
	}
	return objects
}

// countBlocks adds the blocks of some deletions to their totals. It searches by label, so it reads no other blocks.
// But a window judges a segment by all of the tenant's datasets.
func (q ServiceDeletions) countBlocks(v *view, totals []*nodev1.ServiceDeletion) error {
	byName, wanted := map[string][]*nodev1.ServiceDeletion{}, map[*nodev1.ServiceDeletion]*raftlogv1.DeletedService{}
	var names []string
	var until uint64
	for _, d := range totals {
		byName[d.Service], wanted[d] = append(byName[d.Service], d), d.Of(q.Tenant)
		if q.Preview != "" {
			wanted[d].Until = math.MaxUint64
		}
		until = max(until, wanted[d].Until)
		names = append(names, regexp.QuoteMeta(d.Service))
		if !d.Window().Whole() && q.Ranges[0].GetKeyspace() == ofStreams {
			names = append(names, ".+")
		}
	}
	matcher, err := labels.NewMatcher(labels.MatchRegexp, "service_name", strings.Join(names, "|"))
	if err != nil {
		return err
	}
	return q.eachBlock(v, until, nil, []*labels.Matcher{matcher}, func(block *metastorev1.BlockMeta) {
		counted := map[*nodev1.ServiceDeletion]bool{}
		for _, d := range block.Datasets {
			for _, total := range byName[block.StringAt(d.GetName())] {
				if wanted[total].Hides(block, d) {
					total.ServiceBytes += d.GetSize()
					counted[total] = true
				}
			}
		}
		for total := range counted {
			countBlock(total, block)
		}
		if q.Found != nil && len(counted) > 0 {
			q.Found(block)
		}
	})
}

// eachBlock calls fn with the tenant's part of each matching block up to a time, also if a deletion hides it. If shards is
// not nil, it replaces the index shards that list the tenant.
func (q ServiceDeletions) eachBlock(v *view, until uint64, shards *[]index.ShardKey, matchers []*labels.Matcher, fn func(*metastorev1.BlockMeta)) error {
	visit := func(encoded []byte) error {
		block := &metastorev1.BlockMeta{}
		err := block.UnmarshalVT(encoded)
		if err == nil && createdAt(block.GetId()) <= until {
			fn(block)
		}
		return err
	}
	all := BlockQuery{Tenants: []string{q.Tenant}, Start: math.MinInt64, End: math.MaxInt64, Matchers: matchers}
	_, err := search(v.blocks(q.Context, q.Ranges...), all, func(ctx context.Context, of index.Query) (*index.BlockSearch, error) {
		of.Services, of.Visit, of.VisitUntil = nil, visit, until
		if shards != nil {
			of.Shards, of.Hidden = shards, nil
		}
		return v.index.SearchBlocks(ctx, of)
	})
	return err
}
