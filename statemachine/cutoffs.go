package statemachine

import (
	"slices"
	"sort"
	"sync"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/statemachine/internal/deletions"
	"github.com/skerrydb/skerry/storage/kv"
)

// cutoffs lists the deletions in segments by their cutoff times. Deletions are recorded for ever, but only those after a
// segment's creation affect the segment, so readers use this list instead of all rows. The list is never modified.
type cutoffs struct {
	// since is the first Raft entry for whose state the list is valid.
	since uint64
	// times is sorted, and tenants holds the tenant of each time.
	times   []uint64
	tenants []string
	// lastAt is the log time of the last deletion of a whole tenant.
	lastAt int64
	// filters is filled by queries, so that they do not pay for each deleted service. It is guarded by filtersMu.
	filtersMu sync.RWMutex
	filters   map[filterKey]deletions.Filter
}

// filterKey names a tenant with deleted services, and the keyspaces that a query reads.
type filterKey struct {
	tenant           string
	tenants, streams bool
}

func (c *cutoffs) filter(key filterKey) (deletions.Filter, bool) {
	c.filtersMu.RLock()
	defer c.filtersMu.RUnlock()
	f, found := c.filters[key]
	return f, found
}

func (c *cutoffs) keepFilter(key filterKey, f deletions.Filter) {
	c.filtersMu.Lock()
	defer c.filtersMu.Unlock()
	if c.filters == nil {
		c.filters = map[filterKey]deletions.Filter{}
	}
	c.filters[key] = f
}

func (c *cutoffs) Len() int           { return len(c.times) }
func (c *cutoffs) Less(i, j int) bool { return c.times[i] < c.times[j] }
func (c *cutoffs) Swap(i, j int) {
	c.times[i], c.times[j] = c.times[j], c.times[i]
	c.tenants[i], c.tenants[j] = c.tenants[j], c.tenants[i]
}

// read returns a list in which the given tenants have the cutoffs of their rows. Without tenants it reads all rows.
func (c *cutoffs) read(tx *kv.Tx, applied uint64, tenants ...string) (*cutoffs, error) {
	next := &cutoffs{since: applied, lastAt: c.lastAt, times: make([]uint64, 0, c.Len()+1), tenants: make([]string, 0, c.Len()+1)}
	add := func(tenant string, until uint64) {
		next.times = append(next.times, until)
		next.tenants = append(next.tenants, tenant)
	}
	for i, tenant := range c.tenants {
		if !slices.Contains(tenants, tenant) {
			add(tenant, c.times[i])
		}
	}
	err := deletions.Each(tx, ofStreams, tenants, func(tenant string, row *raftlogv1.Deletion) {
		next.lastAt = max(next.lastAt, row.GetAt())
		if row.GetUntil() > 0 || len(row.GetServices()) == 0 {
			add(tenant, row.GetUntil())
		}
		for _, service := range row.GetServices() {
			add(tenant, service.GetUntil())
		}
	})
	sort.Sort(next)
	return next, err
}

// affecting returns the tenants whose deletions may affect a segment that was created at the given time.
func (c *cutoffs) affecting(created uint64) []string {
	first, _ := slices.BinarySearch(c.times, created)
	return slices.Compact(slices.Sorted(slices.Values(c.tenants[first:])))
}

// cutoffsAt returns the cutoffs of a reader's state.
func (m *memory) cutoffsAt(tx *kv.Tx, applied uint64) (*cutoffs, error) {
	if known := m.cutoffs.Load(); known != nil && known.since <= applied {
		return known, nil
	}
	return new(cutoffs).read(tx, applied)
}

// hiddenInSegments returns the deletions of a reader's state that affect the segments from a creation time on.
func (m *memory) hiddenInSegments(tx *kv.Tx, applied, created uint64) (f deletions.Filter, err error) {
	all, err := m.cutoffsAt(tx, applied)
	if tenants := all.affecting(created); len(tenants) > 0 && err == nil {
		err = f.Read(tx, ofStreams, tenants...)
	}
	return f, err
}

// loadDeletions reads the deletions of the given tenants into memory, or all deletions if no tenant is given.
func (s *groupState) loadDeletions(tx *kv.Tx, tenants ...string) (err error) {
	if len(tenants) == 0 {
		s.deleted = deletions.Known{}
		s.services = nil
		s.cutoffs = &cutoffs{}
	}
	for _, keyspace := range deletions.Keyspaces {
		if err := s.loadDeletionsIn(tx, keyspace, tenants); err != nil {
			return err
		}
	}
	s.cutoffs, err = s.cutoffs.read(tx, s.header.applied, tenants...)
	return err
}

func (s *groupState) loadDeletionsIn(tx *kv.Tx, keyspace clusterv1.Keyspace, tenants []string) error {
	var found deletions.Filter
	err := found.Read(tx, keyspace, tenants...)
	for tenant, until := range found.Tenants {
		if s.deleted[keyspace] == nil {
			s.deleted[keyspace] = map[string]uint64{}
		}
		s.deleted[keyspace][tenant] = until
		s.lastCutoff = max(s.lastCutoff, until)
	}
	for _, service := range found.Services.List() {
		s.services.Add(service.GetTenant(), service)
		s.lastCutoff = max(s.lastCutoff, service.GetUntil())
	}
	return err
}

// DeletionsVersion returns a number that changes whenever the group learns of a deletion. It may also change without one.
func (v View) DeletionsVersion() (uint64, error) {
	c, err := v.memory.cutoffsAt(v.tx, v.Applied)
	return c.since, err
}

// LastDeletion returns the log time at which a tenant was last deleted from the group's segments, or 0.
func (v View) LastDeletion() (int64, error) {
	c, err := v.memory.cutoffsAt(v.tx, v.Applied)
	return c.lastAt, err
}
