package raftlogv1

import (
	"fmt"
	"maps"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// maxServiceBytes limits the name of a deleted service. It is Pyroscope's default limit for label values.
const maxServiceBytes = 2048

// Check returns an error unless the deletion names a tenant and a service.
func (s *DeletedService) Check() error {
	if tenant := s.GetTenant(); tenant == "" || len(tenant) > metastorev1.MaxTenantBytes || !utf8.ValidString(tenant) {
		return fmt.Errorf("the tenant's name has %d bytes, want 1 to %d bytes of UTF-8", len(tenant), metastorev1.MaxTenantBytes)
	}
	if service := s.GetService(); service == "" || len(service) > maxServiceBytes || !utf8.ValidString(service) {
		return fmt.Errorf("the service's name has %d bytes, want 1 to %d bytes of UTF-8", len(service), maxServiceBytes)
	}
	return nil
}

// ServiceCutoffs maps a tenant, and then a deleted service, to the deletion's cutoff time in Unix milliseconds. A service's datasets
// are hidden in the blocks whose ids are not newer than that time. The nil map hides nothing.
type ServiceCutoffs map[string]map[string]uint64

// Add records a cutoff time, unless it is 0 or a later one is known.
func (c *ServiceCutoffs) Add(tenant, service string, until uint64) {
	if until <= (*c)[tenant][service] {
		return
	}
	if *c == nil {
		*c = ServiceCutoffs{}
	}
	if (*c)[tenant] == nil {
		(*c)[tenant] = map[string]uint64{}
	}
	(*c)[tenant][service] = until
}

// List returns the deletions, sorted by tenant and service.
func (c ServiceCutoffs) List() (all []*DeletedService) {
	for _, tenant := range slices.Sorted(maps.Keys(c)) {
		for _, service := range slices.Sorted(maps.Keys(c[tenant])) {
			all = append(all, &DeletedService{Tenant: tenant, Service: service, Until: c[tenant][service]})
		}
	}
	return all
}

// Hides reports whether a service is hidden in a block whose id has the given time.
func (c ServiceCutoffs) Hides(tenant, service string, created uint64) bool {
	until, deleted := c[tenant][service]
	return deleted && created <= until
}

// Covers reports whether a tenant's block is old enough to hold a deleted service. The empty tenant stands for segments.
func (c ServiceCutoffs) Covers(tenant string, created uint64) bool {
	for owner, services := range c {
		if tenant != "" && tenant != owner {
			continue
		}
		for _, until := range services {
			if created <= until {
				return true
			}
		}
	}
	return false
}

// Visible returns the block itself if it has no dataset of a deleted service, and otherwise a copy without those datasets. The copy
// also lacks the datasets without a name, because these are tenant-wide indexes, which list the series of all services.
func (c ServiceCutoffs) Visible(block *metastorev1.BlockMeta) *metastorev1.BlockMeta {
	id, err := metastorev1.ParseID(block.GetId())
	hidden := func(d *metastorev1.Dataset) bool {
		return c.Hides(block.StringAt(d.GetTenant()), block.StringAt(d.GetName()), id.Time())
	}
	if err != nil || !slices.ContainsFunc(block.GetDatasets(), hidden) {
		return block
	}
	block = proto.CloneOf(block)
	block.Datasets = slices.DeleteFunc(block.Datasets, func(d *metastorev1.Dataset) bool { return hidden(d) || block.StringAt(d.GetName()) == "" })
	return block
}
