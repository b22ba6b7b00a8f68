package compaction

import (
	"github.com/skerrydb/skerry/internal/bill"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// This file decides how far a job grows beyond Pyroscope's size (invariant large-jobs-are-light).

// DatasetView is a View that also knows what segments contain. Without it, only their sizes limit a job's growth.
type DatasetView interface {
	// SegmentDatasets calls fn for each service in a segment. It returns the size of the segment's object, or 0 if there
	// is no such segment.
	SegmentDatasets(shard uint32, id string, fn func(Dataset)) (bytes uint64, err error)
}

// BlockDatasetView is a View that also knows what blocks of level 1 contain.
type BlockDatasetView interface {
	// BlockDatasets is like DatasetView.SegmentDatasets, for a tenant's block.
	BlockDatasets(tenant string, shard uint32, id string, fn func(Dataset)) (bytes uint64, err error)
}

// Dataset is the data of one service in a segment or block.
type Dataset struct {
	Tenant, Service string
	// ProfileBytes is the size of the table of profiles, and SymbolBytes that of the series and symbols.
	ProfileBytes, SymbolBytes uint64
}

type serviceKey struct{ tenant, name string }

// contents adds up the sources of a job.
type contents struct {
	sources int
	bytes   float64
	weight  bill.Weight
	// tenants and services hold the sums of which weight has the highest. They are nil if the view knows no datasets.
	tenants  map[string]float64
	services map[serviceKey]float64
}

// weighs reports whether the next job of a queue may grow, so that its sources must be added up.
func (m *maker) weighs(key Key) bool {
	_, known := m.view.(BlockDatasetView)
	return m.config.grows(key.Level) || known && m.config.blocksGrow(key)
}

// addSource adds a queued segment or block to the contents, and returns the size of its object.
func (m *maker) addSource(c *contents, key Key, place Place) (bytes uint64, err error) {
	if blocks, ok := m.view.(BlockDatasetView); ok && key.Level > 0 {
		bytes, err = blocks.BlockDatasets(key.Tenant, key.Shard, place.ID, c.datasets())
	} else if segments, ok := m.view.(DatasetView); ok {
		bytes, err = segments.SegmentDatasets(key.Shard, place.ID, c.datasets())
	} else {
		bytes, err = m.blockBytes(key, place)
	}
	c.sources++
	c.bytes += float64(bytes)
	c.weight.Sources += bill.SourceMemory(bytes)
	return bytes, err
}

// datasets returns the function that adds a source's datasets.
func (c *contents) datasets() func(Dataset) {
	if c.tenants == nil {
		c.tenants = map[string]float64{}
		c.services = map[serviceKey]float64{}
	}
	return c.addDataset
}

func (c *contents) addDataset(d Dataset) {
	service := serviceKey{d.Tenant, d.Service}
	c.services[service] += bill.ServiceMemory(d.SymbolBytes)
	c.tenants[d.Tenant] += bill.SampleBytes(d.ProfileBytes)
	c.weight.Service = max(c.weight.Service, c.services[service])
	c.weight.Tenant = max(c.weight.Tenant, c.tenants[d.Tenant])
}

// light reports whether the sources so far may be a job that is larger than Pyroscope's. With few tenants, a large job
// saves few objects, but it still saves the workers' slots, which an overdue queue lacks.
func (c *contents) light(level uint32, overdue bool) bool {
	if level == 0 {
		return (overdue || c.shared()) && c.weight.Room() >= 1
	}
	// The bound on samples is for a job of segments, and one of level 1 has the samples of ten of those.
	weight := c.weight
	weight.Tenant /= 10
	return c.sources > 0 && weight.Room() >= 1
}

// shared reports whether the segments have enough tenants for a large job to save objects.
func (c *contents) shared() bool { return c.tenants == nil || len(c.tenants) >= bill.SharedTenants }

// fitting returns for how many segments like these a shard should wait, or 0 if a large job would save too few objects.
// The argument limits the job's size, unless it is 0.
func (c *contents) fitting(bytesMax uint64) int {
	if !c.shared() {
		return 0
	}
	room := c.weight.Room()
	if bytesMax > 0 {
		room = min(room, float64(bytesMax)/c.bytes)
	}
	return int(min(float64(c.sources)*room, clusterv1.MaxJobSegments))
}
