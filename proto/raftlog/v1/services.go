package raftlogv1

import (
	"fmt"
	"maps"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// maxServiceBytes limits the name of a deleted service. It is Pyroscope's default limit for label values.
const maxServiceBytes = 2048

// Check returns an error unless the deletion names a tenant and a service, and its window is valid.
func (s *DeletedService) Check() error {
	if tenant := s.GetTenant(); tenant == "" || len(tenant) > metastorev1.MaxTenantBytes || !utf8.ValidString(tenant) {
		return fmt.Errorf("the tenant's name has %d bytes, want 1 to %d bytes of UTF-8", len(tenant), metastorev1.MaxTenantBytes)
	}
	if service := s.GetService(); service == "" || len(service) > maxServiceBytes || !utf8.ValidString(service) {
		return fmt.Errorf("the service's name has %d bytes, want 1 to %d bytes of UTF-8", len(service), maxServiceBytes)
	}
	if w := s.Window(); !w.Whole() && (w.To <= 0 || w.From > w.To+1) {
		return fmt.Errorf("the window %s must end after 1970, and not before its start", w.Describe("from %s to %s"))
	}
	return nil
}

// Window returns the deletion's window.
func (s *DeletedService) Window() Window { return Window{s.GetFrom(), s.GetTo()} }

// Feature returns what a cluster must support to apply the deletion of a service.
func (s *DeletedService) Feature() clusterv1.Feature {
	if s.Window().Whole() {
		return clusterv1.FeatureServiceDeletion
	}
	return clusterv1.FeatureDeletionWindows
}

// Hides reports whether this one deletion covers a dataset. The empty service stands for all of the tenant's.
func (s *DeletedService) Hides(block *metastorev1.BlockMeta, d *metastorev1.Dataset) bool {
	id, err := metastorev1.ParseID(block.GetId())
	named := block.StringAt(d.GetTenant()) == s.Tenant && (s.Service == "" || block.StringAt(d.GetName()) == s.Service)
	return named && err == nil && s.covers(id.Time(), func() Window { return RangeOf(block, s.Tenant) })
}

// HidesAny reports whether the deletion covers one of a block's datasets.
func (s *DeletedService) HidesAny(block *metastorev1.BlockMeta) bool {
	return slices.ContainsFunc(block.GetDatasets(), func(d *metastorev1.Dataset) bool { return s.Hides(block, d) })
}

func (s *DeletedService) covers(created uint64, rangeOf func() Window) bool {
	return created <= s.Until && (s.Window().Whole() || s.Window().side(rangeOf()) == '=')
}

// ServiceCutoffs maps a tenant, and then a service, to its deletions: one for each window, sorted, with the latest
// cutoff. The service's datasets are hidden in the blocks that overlap the window, and whose ids are not newer than
// the cutoff. The nil map hides nothing.
type ServiceCutoffs map[string]map[string][]*DeletedService

// Add records deletions of a tenant's services. It ignores those that it knows, and those with a cutoff of 0.
func (c *ServiceCutoffs) Add(tenant string, all ...*DeletedService) {
	for _, s := range all {
		s = &DeletedService{Tenant: tenant, Service: s.Service, Until: s.Until, From: s.From, To: s.To}
		if c.Knows(s) {
			continue
		}
		if *c == nil {
			*c = ServiceCutoffs{}
		}
		if (*c)[tenant] == nil {
			(*c)[tenant] = map[string][]*DeletedService{}
		}
		replaced := func(old *DeletedService) bool { return old.Window() == s.Window() }
		known := append(slices.DeleteFunc((*c)[tenant][s.Service], replaced), s)
		slices.SortFunc(known, func(a, b *DeletedService) int { return a.Window().Compare(b.Window()) })
		(*c)[tenant][s.Service] = known
	}
}

// Cutoff returns the latest cutoff of the deletions with the same tenant, service and window as the given one, or 0.
func (c ServiceCutoffs) Cutoff(s *DeletedService) uint64 {
	for _, known := range c[s.Tenant][s.Service] {
		if known.Window() == s.Window() {
			return known.Until
		}
	}
	return 0
}

// Knows reports whether the same deletion is recorded, or one that differs only by a later cutoff.
func (c ServiceCutoffs) Knows(s *DeletedService) bool { return c.Cutoff(s) >= s.Until }

// List returns the deletions, sorted by tenant, service and window. The caller must not change them.
func (c ServiceCutoffs) List() (all []*DeletedService) {
	for _, tenant := range slices.Sorted(maps.Keys(c)) {
		for _, service := range slices.Sorted(maps.Keys(c[tenant])) {
			all = append(all, c[tenant][service]...)
		}
	}
	return all
}

// Hides reports whether a dataset of a block is deleted. A segment must have all datasets of the dataset's tenant: a
// query's selection of them can overlap fewer windows.
func (c ServiceCutoffs) Hides(block *metastorev1.BlockMeta, d *metastorev1.Dataset) bool {
	all := c[block.StringAt(d.GetTenant())][block.StringAt(d.GetName())]
	return slices.ContainsFunc(all, func(s *DeletedService) bool { return s.Hides(block, d) })
}

// Hiding is Hides for a block that is not decoded, given the time of its id and its RangeOf. Of the deletions that hide
// the service, it returns the one with the latest cutoff, or nil.
func (c ServiceCutoffs) Hiding(tenant, service string, created uint64, rangeOf func() Window) (last *DeletedService) {
	for _, s := range c[tenant][service] {
		if s.Until > last.GetUntil() && s.covers(created, rangeOf) {
			last = s
		}
	}
	return last
}

// Covers reports whether a tenant's block is old enough to hold a deleted service. The empty tenant stands for segments.
func (c ServiceCutoffs) Covers(tenant string, created uint64) bool {
	for owner, services := range c {
		if tenant != "" && tenant != owner {
			continue
		}
		for _, all := range services {
			if slices.ContainsFunc(all, func(s *DeletedService) bool { return created <= s.Until }) {
				return true
			}
		}
	}
	return false
}

// Visible returns the block itself if it has no dataset of a deleted service, and otherwise a copy without those datasets. The copy
// also lacks the datasets without a name, because these are tenant-wide indexes, which list the series of all services.
func (c ServiceCutoffs) Visible(block *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	hidden := func(d *metastorev1.Dataset) bool { return c.Hides(block, d) }
	if !slices.ContainsFunc(block.GetDatasets(), hidden) {
		return block
	}
	visible := proto.CloneOf(block)
	visible.Datasets = slices.DeleteFunc(visible.Datasets, func(d *metastorev1.Dataset) bool {
		return hidden(d) || block.StringAt(d.GetName()) == ""
	})
	return visible
}
