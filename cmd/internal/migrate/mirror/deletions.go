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

	"github.com/skerrydb/skerry/internal/shell"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/shardgroup/removed"
)

// deletions tracks the tenants and services that were deleted in Skerry. Pyroscope's metastore cannot delete them, so it still lists
// their data. That difference must not stop the switch.
type deletions struct {
	mu    sync.Mutex
	facts removed.Facts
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
			if until > m.deleted.facts.Tenants[tenant] && time.UnixMilli(int64(until)).After(m.state.get().Started) {
				m.notef("tenant %q was deleted in Skerry, so its older blocks are not copied: see \"Deleted tenants and services\" in docs/switching.md", tenant)
			}
		}
		m.deleted.facts.NoteListed(group.GetList())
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

// checkRewritten refuses to mirror back to Pyroscope's metastore while a deletion is unfinished. That metastore would
// serve the blocks and segments that still hold the data, and would never delete their objects.
func (m *Mirror) checkRewritten(ctx context.Context) error {
	if err := m.refreshDeletions(ctx); err != nil || m.toSkerry() {
		return err
	}
	for _, tenant := range slices.Concat(m.deleted.tenants(), m.deleted.withServices()) {
		response, err := m.skerry.admin.ListServiceDeletions(ctx, &adminv1.ListServiceDeletionsRequest{Tenant: tenant})
		if err != nil {
			return err
		}
		for _, d := range response.All() {
			if d.GetIncomplete() || d.GetBlocks()+d.GetTombstoned() > 0 {
				return fmt.Errorf("objects may still hold deleted data of tenant %q (%s), and Pyroscope's metastore can neither hide "+
					"nor delete it: let the compaction-workers run until no block or object is left; see: %s", tenant, d.State(),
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
	return slices.Sorted(maps.Keys(d.facts.Services))
}

func (m *Mirror) deletedSinceStart(tenant string) bool {
	until, _ := m.deleted.of(tenant)
	return time.UnixMilli(int64(until)).After(m.state.get().Started)
}

func (d *deletions) of(tenant string) (until uint64, deleted bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	until, deleted = d.facts.Tenants[tenant]
	return until, deleted
}

func (d *deletions) tenants() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Sorted(maps.Keys(d.facts.Tenants))
}

// cover reports whether a deletion applies to a tenant's data in a block. As in Skerry, the time in the block's id decides.
func (d *deletions) cover(tenant, block string) bool {
	until, deleted := d.of(tenant)
	id, err := metastorev1.ParseID(block)
	return deleted && err == nil && id.Time() <= until
}

// visible returns a block without the datasets that Skerry hides.
func (d *deletions) visible(block *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.facts.Listed(block)
}

// agree reports whether two copies of a block have the same metadata, apart from deleted data.
func (d *deletions) agree(a, b *metastorev1.BlockMeta) bool {
	return sameBlock(a, b) || sameBlock(d.visible(a), d.visible(b))
}
