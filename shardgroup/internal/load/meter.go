package load

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	// spansMost limits how many spans of the hash space are counted separately. Beyond that, lightly loaded spans are merged if their
	// start positions have the same high bits.
	spansMost  = 1 << 15
	coarseMask = 1<<(64-12) - 1
	// A span is dropped once its decaying count of calls falls below this threshold.
	faded = 1e-3
)

// Meter keeps a moving average of a node's call rate, for each point (position in the hash space) that the calls address. Each call is
// counted on one node only. So the meters of all nodes add up to the cluster's load, no matter which group owned a point. A Meter is
// safe for concurrent use.
type Meter struct {
	// Tenants counts the same load by name, for operators.
	Tenants Tenants

	mu    sync.Mutex
	spans map[span]sums
	// at is the time of the last Fade, and seconds is the length of the period that the sums covered then. It decays at the same rate as the sums.
	at      time.Time
	seconds float64
}

type span struct {
	keyspace    clusterv1.Keyspace
	first, last uint64
}

type sums struct{ adds, bytes, queries, seconds, results float64 }

func (s sums) plus(o sums, times float64) sums {
	return sums{s.adds + times*o.adds, s.bytes + times*o.bytes, s.queries + times*o.queries, s.seconds + times*o.seconds, s.results + times*o.results}
}

func (s sums) load() *nodev1.Load {
	return &nodev1.Load{Adds: s.adds, AddedBytes: s.bytes, Queries: s.queries, QuerySeconds: s.seconds, Results: s.results}
}

// NewMeter returns a Meter that starts counting at now.
func NewMeter(now time.Time) *Meter { return &Meter{spans: map[span]sums{}, at: now} }

// Added counts blocks that were added to a tenant's shard. An empty tenant means segments.
func (m *Meter) Added(tenant string, shard uint32, blocks, bytes int) {
	keyspace, point := clusterv1.BlockPoint(tenant, shard)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.count(span{keyspace, point, point}, sums{adds: float64(blocks), bytes: float64(bytes)})
}

// Compacted counts a result block of a compaction job. The load is attributed to the place where the job's source blocks are. A level
// 1 block is made from segments, so it counts for its shard's stream and not for its tenant.
func (m *Meter) Compacted(tenant string, shard, level uint32) {
	if level <= 1 {
		tenant = ""
	}
	keyspace, point := clusterv1.BlockPoint(tenant, shard)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.count(span{keyspace, point, point}, sums{results: 1})
}

// Effort is how the work of a read is divided between the keyspaces.
type Effort [clusterv1.Keyspace_KEYSPACE_STREAM + 1]float64

// Add counts work, in any unit.
func (e *Effort) Add(keyspace clusterv1.Keyspace, work uint64) { e[keyspace] += float64(work) }

// Read counts a read that covered the given spans and took the given time. The spans must be valid. The read's time is divided between
// the tenant and stream keyspaces in proportion to the given Effort, and within a keyspace in proportion to the width of the spans. So
// a tenant's load is the same whether or not its group also owns streams.
func (m *Meter) Read(spans []*clusterv1.RangeRef, effort *Effort, worked time.Duration) {
	width := func(ref *clusterv1.RangeRef) float64 { return float64(ref.GetHi()-1-ref.GetLo()) + 1 }
	var widths Effort
	all := 0.0
	for _, ref := range spans {
		if widths[ref.GetKeyspace()] == 0 {
			all += effort[ref.GetKeyspace()] + 1
		}
		widths[ref.GetKeyspace()] += width(ref)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, ref := range spans {
		part := (effort[ref.GetKeyspace()] + 1) / all * width(ref) / widths[ref.GetKeyspace()]
		m.count(span{ref.GetKeyspace(), ref.GetLo(), ref.GetHi() - 1}, sums{queries: part, seconds: part * worked.Seconds()})
	}
}

func (m *Meter) count(at span, s sums) {
	m.spans[at] = m.spans[at].plus(s, 1)
	if len(m.spans) <= spansMost {
		return
	}
	// At most a quarter of the spans can exceed four times the mean load, so merging the others frees enough room.
	light, fewer := 4*total(m.spans)/float64(len(m.spans)), make(map[span]sums, spansMost)
	for at, s := range m.spans {
		if s.load().Processors() <= light {
			at = span{at.keyspace, at.first &^ coarseMask, at.first &^ coarseMask}
		}
		fewer[at] = fewer[at].plus(s, 1)
	}
	m.spans = fewer
}

func total(spans map[span]sums) (all float64) {
	for _, s := range spans {
		all += s.load().Processors()
	}
	return all
}

// Fade decays the counts by a factor of 1/e per window. It must be called several times per window.
func (m *Meter) Fade(now time.Time, window time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	passed := now.Sub(m.at)
	if passed < window/10 {
		return
	}
	left := math.Exp(-min(1, passed.Seconds()/window.Seconds()))
	m.at, m.seconds = now, left*(m.seconds+passed.Seconds())
	for at, s := range m.spans {
		m.spans[at] = (sums{}).plus(s, left)
		if s.adds+s.queries+s.results < faded {
			delete(m.spans, at)
		}
	}
}

// Samples returns the per-second call rates. It returns about the requested number of samples, and at most twice as many.
func (m *Meter) Samples(now time.Time, count int) []*nodev1.LoadSample {
	m.mu.Lock()
	spans, seconds := maps.Clone(m.spans), m.seconds+now.Sub(m.at).Seconds()
	m.mu.Unlock()
	if count <= 0 || seconds <= 0 {
		return nil
	}
	c := coarsener{grain: total(spans) / float64(count)}
	for _, at := range slices.SortedFunc(maps.Keys(spans), func(a, b span) int {
		return cmp.Or(cmp.Compare(a.keyspace, b.keyspace), cmp.Compare(a.first, b.first), cmp.Compare(a.last, b.last))
	}) {
		c.add(at.keyspace, at.first, at.last, sums{}.plus(spans[at], 1/seconds).load(), spans[at].load().Processors())
	}
	return c.samples
}
