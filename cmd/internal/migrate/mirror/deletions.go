package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/shell"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

// deletions tracks the tenants and services that were deleted in Skerry. Pyroscope's metastore cannot delete them, so it still lists
// their data. That difference must not stop the switch.
type deletions struct {
	mu sync.Mutex
	// until maps a tenant to the time, in Unix milliseconds, up to which it was deleted.
	until map[string]uint64
	// services holds the deleted services. Skerry refuses to delete one while a mirror runs.
	services raftlogv1.ServiceCutoffs
}

// refreshDeletions reads the deleted tenants from Skerry.
func (m *Mirror) refreshDeletions(ctx context.Context) error {
	response, err := m.skerry.admin.ListTombstones(ctx, &adminv1.ListTombstonesRequest{Limit: 1})
	if err = errors.Join(err, groupError(response.GetGroups())); err != nil {
		return err
	}
	m.deleted.mu.Lock()
	defer m.deleted.mu.Unlock()
	for _, group := range response.GetGroups() {
		for tenant, until := range group.GetList().GetDeletedTenants() {
			if until > m.deleted.until[tenant] && time.UnixMilli(int64(until)).After(m.state.get().Started) {
				m.notef("tenant %q was deleted in Skerry, so its older blocks are not copied: see \"Deleted tenants and services\" in docs/switching.md", tenant)
			}
			m.deleted.until[tenant] = max(until, m.deleted.until[tenant])
		}
		for _, s := range group.GetList().GetDeletedServices() {
			m.deleted.services.Add(s.GetTenant(), s)
		}
	}
	return nil
}

// startAnew names the address first, because a cluster that is in use has deletions too.
const startAnew = "check Skerry's address; if that cluster has only the data of a trial, install Skerry anew, with empty volumes"

// checkEarlierDeletions fails if the source has a tenant that was deleted in Skerry before the mirror started, or that has a deleted
// service. Such a deletion was meant for other data, as of a trial, but Skerry would apply it to the source's blocks too.
func (m *Mirror) checkEarlierDeletions(ctx context.Context) error {
	if err := m.refreshDeletions(ctx); err != nil || !m.toSkerry() || len(m.deleted.tenants())+len(m.deleted.withServices()) == 0 {
		return err
	}
	tenants, err := m.source.listTenants(ctx)
	for _, tenant := range tenants {
		if _, deleted := m.deleted.of(tenant); deleted && !m.deletedSinceStart(tenant) {
			return fmt.Errorf("tenant %q was deleted in Skerry before this mirror started, so Skerry would refuse that tenant's blocks: "+
				startAnew, tenant)
		}
		if slices.Contains(m.deleted.withServices(), tenant) {
			return fmt.Errorf("a service of tenant %q was deleted in Skerry, so Skerry would hide its data: "+startAnew, tenant)
		}
	}
	return err
}

// checkRewritten refuses to mirror back to Pyroscope's metastore while a deletion of a service is unfinished. That metastore would
// serve the blocks that still hold the service, and would never delete their objects.
func (m *Mirror) checkRewritten(ctx context.Context) error {
	if err := m.refreshDeletions(ctx); err != nil || m.toSkerry() {
		return err
	}
	for _, tenant := range m.deleted.withServices() {
		response, err := m.skerry.admin.ListServiceDeletions(ctx, &adminv1.ListServiceDeletionsRequest{Tenant: tenant})
		if err != nil {
			return err
		}
		for _, d := range response.GetDeletions() {
			if d.GetIncomplete() || d.GetBlocks()+d.GetTombstoned() > 0 {
				return fmt.Errorf("objects may still hold the deleted service %q of tenant %q (%s), and Pyroscope's metastore can neither hide nor delete it: "+
					"let the compaction-workers run until %s shows done", d.GetService(), tenant, d.State(),
					shell.Command("tenants deletions", tenant))
			}
		}
	}
	return nil
}

// noteUnfinishedDeletions tells the operator of Pyroscope's jobs that delete services, because jobs are not copied.
func (m *Mirror) noteUnfinishedDeletions(ctx context.Context) {
	if !m.toSkerry() {
		return
	}
	response, err := m.source.jobs.ListCompactionJobs(ctx, &metastorev1.ListCompactionJobsRequest{})
	if err != nil && status.Code(err) != codes.Unimplemented { // Releases without the call cannot delete.
		m.notef("cannot find out whether the source has unfinished deletions: %v", err)
	}
	var jobs []*metastorev1.CompactionJob
	for _, info := range response.GetJobs() {
		jobs = append(jobs, info.GetJob())
	}
	if text := metastorev1.DescribeDeletions(jobs); text != "" {
		m.notef("%s", text)
	}
}

// withServices returns the tenants that have deleted services.
func (d *deletions) withServices() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.services))
}

func (m *Mirror) deletedSinceStart(tenant string) bool {
	until, _ := m.deleted.of(tenant)
	return time.UnixMilli(int64(until)).After(m.state.get().Started)
}

func (d *deletions) of(tenant string) (until uint64, deleted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	until, deleted = d.until[tenant]
	return until, deleted
}

func (d *deletions) tenants() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.until))
}

// cover reports whether a deletion applies to a tenant's data in a block. As in Skerry, the time in the block's id decides.
func (d *deletions) cover(tenant, block string) bool {
	until, deleted := d.of(tenant)
	id, err := metastorev1.ParseID(block)
	return deleted && err == nil && id.Time() <= until
}

// visible returns a block without the datasets that Skerry hides. Only segments have datasets of deleted tenants.
func (d *deletions) visible(block *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	d.mu.Lock()
	block = d.services.Visible(block)
	d.mu.Unlock()
	hidden := func(dataset *metastorev1.Dataset) bool {
		return d.cover(block.StringAt(dataset.GetTenant()), block.GetId())
	}
	if block.GetCompactionLevel() > 0 || !slices.ContainsFunc(block.GetDatasets(), hidden) {
		return block
	}
	block = proto.CloneOf(block)
	block.Datasets = slices.DeleteFunc(block.Datasets, hidden)
	return block
}

// agree reports whether two copies of a block have the same metadata, apart from deleted data.
func (d *deletions) agree(a, b *metastorev1.BlockMeta) bool {
	return sameBlock(a, b) || sameBlock(d.visible(a), d.visible(b))
}

// buryDeleted imports tombstones for the objects of deleted tenants, which take effect once Skerry owns the bucket. Skerry has its own tombstones only
// for the blocks that it had at the time of the deletion. An object that was written after the deletion is kept, because it may hold newer data too.
func (m *Mirror) buryDeleted(ctx context.Context) error {
	if err := m.refreshDeletions(ctx); err != nil || len(m.deleted.tenants()) == 0 {
		return err
	}
	now := time.Now()
	inBucket, err := m.state.bucketTime(ctx, now)
	if err != nil {
		return err
	}
	covered, kept := suspects{}, 0
	for entry, err := range m.options.Bucket.List(ctx, objects.ListOptions{Prefix: blockobject.BlockPrefix}) {
		if err != nil {
			return err
		}
		location, isBlock := blockobject.Parse(entry.Name)
		at, id := placeOfObject(location), location.ID.String()
		if !isBlock || !m.deleted.cover(at.tenant, id) || !m.deletedSinceStart(at.tenant) {
			continue
		}
		if until, _ := m.deleted.of(at.tenant); entry.Modified.Add(now.Sub(inBucket)).UnixMilli() > int64(until) {
			if kept++; kept <= rejectionsNoted {
				m.notef("%s may have data from before and after its tenant's deletion: the object is kept, but Skerry does not list it", entry.Name)
			}
			continue
		}
		covered[at] = append(covered[at], id)
	}
	for at, all := range covered {
		for ids := range slices.Chunk(all, lookupBlocks) {
			tombstone := &metastorev1.Tombstones{Blocks: &metastorev1.BlockTombstones{
				Name: "mirror " + metastorev1.JobName(ids, at.tenant, at.shard, 1), Tenant: at.tenant, Shard: at.shard, CompactionLevel: 1, Blocks: ids,
			}}
			if _, err := m.skerry.admin.ImportTombstones(ctx, &adminv1.ImportTombstonesRequest{Tombstones: []*metastorev1.Tombstones{tombstone}}); err != nil {
				return fmt.Errorf("mark the objects of the deleted tenant %q for deletion: %w", at.tenant, err)
			}
		}
	}
	m.notef("deleted in Skerry: %.200q; %d of their objects are kept; the old metastore has compacted across the deletion, "+
		"so delete again whatever must be gone for certain", m.deleted.tenants(), kept)
	return nil
}
