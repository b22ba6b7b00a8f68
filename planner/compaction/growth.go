package compaction

import (
	"github.com/skerrydb/skerry/internal/bill"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// This file decides how far a job of segments grows beyond Pyroscope's size (invariant large-jobs-are-light).

// DatasetView is a View that also knows what segments contain. Without it, only their sizes limit a job's growth.
type DatasetView interface {
	// SegmentDatasets calls fn for each service in a segment. It returns the size of the segment's object, or 0 if there
	// is no such segment.
	SegmentDatasets(shard uint32, id string, fn func(Dataset)) (bytes uint64, err error)
}

// Dataset is the data of one service in a segment.
type Dataset struct {
	Tenant, Service string
	// ProfileBytes is the size of the table of profiles, and SymbolBytes that of the series and symbols.
	ProfileBytes, SymbolBytes uint64
}

type serviceKey struct{ tenant, name string }

// contents adds up the segments of a job.
type contents struct {
	segments int
	bytes    float64
	weight   bill.Weight
	// tenants and services hold the sums of which weight has the highest. They are nil if the view knows no datasets.
	tenants  map[string]float64
	services map[serviceKey]float64
}

// addSegment adds a queued segment to the contents, and returns the size of its object.
func (m *maker) addSegment(c *contents, key Key, place Place) (bytes uint64, err error) {
	if view, ok := m.view.(DatasetView); ok {
		if c.tenants == nil {
			c.tenants = map[string]float64{}
			c.services = map[serviceKey]float64{}
		}
		bytes, err = view.SegmentDatasets(key.Shard, place.ID, c.addDataset)
	} else {
		bytes, err = m.blockBytes(key, place)
	}
	c.segments++
	c.bytes += float64(bytes)
	c.weight.Sources += bill.SourceMemory(bytes)
	return bytes, err
}

func (c *contents) addDataset(d Dataset) {
	service := serviceKey{d.Tenant, d.Service}
	c.services[service] += bill.ServiceMemory(d.SymbolBytes)
	c.tenants[d.Tenant] += bill.SampleBytes(d.ProfileBytes)
	c.weight.Service = max(c.weight.Service, c.services[service])
	c.weight.Tenant = max(c.weight.Tenant, c.tenants[d.Tenant])
}

// fitting returns how many segments like these a large job may have, or 0 if a large job would save too few objects.
// The argument limits the job's size, unless it is 0.
func (c *contents) fitting(bytesMax uint64) int {
	if c.tenants != nil && len(c.tenants) < bill.SharedTenants {
		return 0
	}
	room := c.weight.Room()
	if bytesMax > 0 {
		room = min(room, float64(bytesMax)/c.bytes)
	}
	return int(min(float64(c.segments)*room, clusterv1.MaxJobSegments))
}
