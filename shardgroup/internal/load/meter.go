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
	// Spans that are told apart. When there are more, the light ones are counted by the high bits of their points.
	spansMost  = 1 << 15
	coarseMask = 1<<(64-12) - 1
	// A span with less left of a call is forgotten.
	faded = 1e-3
)

// Meter averages the calls that a node takes, by the points that they are for. Each call is taken by one node, so the
// meters of all nodes add up to the load of the cluster, whichever group had the points then. It is safe for
// concurrent use.
type Meter struct {
	mu    sync.Mutex
	spans map[span]sums
	// Of the last fading, and the seconds that the sums stand for since then: they fade alike.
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

// NewMeter returns one that counts from a moment on.
func NewMeter(now time.Time) *Meter { return &Meter{spans: map[span]sums{}, at: now} }

// Added counts blocks of a tenant's shard, or with an empty name segments.
func (m *Meter) Added(tenant string, shard uint32, blocks, bytes int) {
	keyspace, point := clusterv1.BlockPoint(tenant, shard)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.count(span{keyspace, point, point}, sums{adds: float64(blocks), bytes: float64(bytes)})
}

// Compacted counts a block that a compaction job reported as a result. It counts where the job's sources lie: a block of
// level 1 is made of segments, so it is load of its shard's stream.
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

// Read counts a read of valid spans that has worked for some time: for the keyspaces by its effort, and within each
// by the spans' widths. So a tenant weighs the same whether its group has streams, too, or not.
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
	if m.spans[at] = m.spans[at].plus(s, 1); len(m.spans) <= spansMost {
		return
	}
	// At most a quarter of them weigh four times the mean.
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

// Fade lets calls count less as they get older: by 1/e in each window. It is to be called several times in one.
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
		if m.spans[at] = (sums{}).plus(s, left); s.adds+s.queries+s.results < faded {
			delete(m.spans, at)
		}
	}
}

// Samples returns the calls of a second, in about so many samples and twice as many at most.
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
