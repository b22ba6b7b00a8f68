package adaptive

import (
	"math"
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"

	"github.com/skerrydb/skerry/planner/adaptive"
)

const (
	// maxCounters limits the number of counters in a process. A full table takes about 30 MB, not counting the names.
	maxCounters = 100_000
	// maxNameBytes limits the combined size of the tenant, dataset and owner names of one counter. maxNamesBytes limits the total size
	// of these names in all counters. The names that Pyroscope generates are shorter than 1 KiB.
	maxNameBytes, maxNamesBytes = 2 << 10, 32 << 20
	// A counter is dropped once it has been idle for forgetAfter.
	forgetAfter = 15 * time.Minute
	// A counter's rate is measured over at least shortestWindow, the time between two uploads of a typical client, and
	// over about longestWindow at most.
	shortestWindow, longestWindow = 15 * time.Second, 2 * time.Minute
	// oldAfter is the age beyond which a segment is not counted. Such a segment is being restored, or its writer's clock is wrong, so
	// it says nothing about the current load.
	oldAfter = 5 * time.Minute
	// pageCounters and pageBytes limit one page of counters that is sent to the manager. The last counter may take the page over the
	// byte limit.
	pageCounters, pageBytes = 10_000, 2 << 20
)

// Counters counts the bytes of the new blocks that this process adds. Its methods may be called concurrently. A nil *Counters counts
// nothing.
type Counters struct {
	process string
	began   time.Time
	now     func() time.Time
	metrics *Metrics
	// max is a field so that tests can lower the limit.
	max int

	mu       sync.Mutex
	counters map[adaptive.Key]*counter
	// order lists the counters, sorted by the sequence number that each got when it was created.
	order   []*counter
	names   int // total size of all names, in bytes
	numbers uint64
	dropped uint64
}

type counter struct {
	adaptive.Key
	number  uint64
	bytes   uint64
	touched time.Time
	// recent estimates the bytes that were counted after the time since.
	recent float64
	since  time.Time
}

// rate returns the counter's recent bytes per second.
func (c *counter) rate(now time.Time) float64 {
	return c.recent / max(now.Sub(c.since), shortestWindow).Seconds()
}

// NewCounters returns the counters of a process. The process id must be different after each start.
func NewCounters(process string, now func() time.Time, metrics *Metrics) *Counters {
	return &Counters{
		process: process, began: now(), now: now, metrics: metrics, max: maxCounters,
		counters: map[adaptive.Key]*counter{},
	}
}

// Sample holds the dataset names and sizes that are counted for a block. It does not refer to the decoded block, which would keep that
// block in memory: the queues of pending AddBlock calls account only for a block's encoded size.
type Sample struct {
	shard    uint32
	owner    string
	datasets []sampled
}

type sampled struct {
	tenant, name string
	bytes        uint64
}

// Sample extracts from a block the data that Count needs if the block turns out to be new. It returns nil if there is nothing to
// count. Only segments are counted, because compacted blocks do not come from distributors.
func (c *Counters) Sample(block *metastorev1.BlockMeta) *Sample {
	if c == nil || block.GetCompactionLevel() != 0 || block.GetShard() == 0 {
		return nil
	}
	id, err := ulid.Parse(block.GetId())
	if err != nil || c.now().Sub(id.Timestamp()) > oldAfter {
		c.metrics.dropped.WithLabelValues("old").Inc()
		return nil
	}
	s := &Sample{shard: block.GetShard(), owner: block.StringAt(block.GetCreatedBy()), datasets: make([]sampled, 0, len(block.GetDatasets()))}
	for _, dataset := range block.GetDatasets() {
		tenant := block.StringAt(dataset.GetTenant())
		// Skip the entries that are a tenant's dataset index rather than a real dataset.
		if tenant != "" && dataset.GetFormat() == 0 && dataset.GetSize() != 0 {
			s.datasets = append(s.datasets, sampled{tenant, block.StringAt(dataset.GetName()), dataset.GetSize()})
		}
	}
	return s
}

// Count adds the sample of a newly added block. A nil sample is ignored. Counting takes 100 to 300 ns per dataset (BenchmarkCount).
func (c *Counters) Count(s *Sample) {
	if c == nil || s == nil {
		return
	}
	now := c.now()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, d := range s.datasets {
		key := adaptive.Key{Tenant: d.tenant, Dataset: d.name, Shard: s.shard, Owner: s.owner}
		if nameBytes(key) > maxNameBytes {
			c.countDropped(1)
			continue
		}
		counter := c.counters[key]
		if counter == nil {
			counter = c.begin(key, now)
		}
		counter.bytes += min(d.bytes, math.MaxUint64-counter.bytes) // the sum must not wrap around
		counter.recent += float64(d.bytes)
		counter.touched = now
	}
}

// begin creates a counter. It never refuses one, because only counting shows whether a new dataset is heavy.
func (c *Counters) begin(key adaptive.Key, now time.Time) *counter {
	for len(c.order) >= c.max || c.names+nameBytes(key) > maxNamesBytes {
		c.dropLightest(now)
	}
	// Clone the names, because they may be substrings that keep the block's whole metadata in memory.
	key.Tenant, key.Dataset, key.Owner = strings.Clone(key.Tenant), strings.Clone(key.Dataset), strings.Clone(key.Owner)
	c.numbers++
	c.names += nameBytes(key)
	made := &counter{Key: key, number: c.numbers, since: now}
	c.counters[key], c.order = made, append(c.order, made)
	return made
}

func nameBytes(key adaptive.Key) int { return len(key.Tenant) + len(key.Dataset) + len(key.Owner) }

// dropLightest drops the quarter of the counters that have the lowest rates. Dropping many at once spreads the cost of
// sorting over the new counters that take their place.
func (c *Counters) dropLightest(now time.Time) {
	rates := make([]float64, len(c.order))
	for i, counter := range c.order {
		rates[i] = counter.rate(now)
	}
	slices.Sort(rates)
	last := len(rates) / 4
	lighter, _ := slices.BinarySearch(rates, rates[last])
	ties := last + 1 - lighter
	c.drop(func(old *counter) bool {
		rate := old.rate(now)
		if rate == rates[last] {
			ties--
			return ties >= 0
		}
		return rate < rates[last]
	})
	c.countDropped(last + 1)
}

func (c *Counters) countDropped(n int) {
	c.dropped += uint64(n)
	c.metrics.dropped.WithLabelValues("counter").Add(float64(n))
}

// age drops idle counters. It also halves the windows of the others, so that a rate follows the current load.
func (c *Counters) age(now time.Time) {
	c.drop(func(old *counter) bool { return now.Sub(old.touched) > forgetAfter })
	for _, counter := range c.order {
		if window := now.Sub(counter.since); window > longestWindow {
			counter.recent /= 2
			counter.since = now.Add(-window / 2)
		}
	}
}

func (c *Counters) drop(which func(*counter) bool) {
	c.order = slices.DeleteFunc(c.order, func(old *counter) bool {
		if !which(old) {
			return false
		}
		delete(c.counters, old.Key)
		c.names -= nameBytes(old.Key)
		return true
	})
}

// Page returns one page of counters to the manager. A request for the first page also drops idle counters.
func (c *Counters) Page(request *nodev1.PlacementSamplesRequest) *nodev1.PlacementSamplesResponse {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.now()
	if request.GetAfter() == 0 {
		c.age(now)
	}
	response := &nodev1.PlacementSamplesResponse{ProcessId: c.process, CountingFor: int64(now.Sub(c.began)), Dropped: c.dropped}
	limit := pageCounters
	if asked := int(request.GetLimit()); asked > 0 {
		limit = min(limit, asked)
	}
	first := sort.Search(len(c.order), func(i int) bool { return c.order[i].number > request.GetAfter() })
	bytes := 0
	for _, counter := range c.order[first:] {
		if len(response.Counters) >= limit || bytes >= pageBytes {
			response.More = true
			break
		}
		sample := &nodev1.PlacementCounter{
			Number: counter.number, Tenant: counter.Tenant, Dataset: counter.Dataset, Shard: counter.Shard, Owner: counter.Owner, Bytes: counter.bytes,
		}
		bytes += sample.SizeVT()
		response.Counters = append(response.Counters, sample)
	}
	return response
}

// Len is the number of counters.
func (c *Counters) Len() int {
	if c == nil {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.order)
}
