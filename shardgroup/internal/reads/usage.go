package reads

import (
	"cmp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/heaviest"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

const (
	usagePeriod = time.Minute
	// usageMost is the number of (tenant, query kind) pairs that are tracked per period. The lightest count only towards the total.
	usageMost = 10_000
	// usageShown is the number of busiest pairs that are exported as metric series.
	usageShown = 3
)

// readKind identifies one tenant's queries of one kind.
type readKind struct{ tenant, kind string }

const (
	queryBlocks = "blocks"
	queryLabels = "labels"
	getBlocks   = "metadata"
	operations  = "operations"
)

// readUsage tracks which tenants use the CPU time of a node's reads. It reports on the last completed period.
type readUsage struct {
	log *zap.Logger
	now func() time.Time

	mu        sync.Mutex
	begun     time.Time
	this, was usagePeriodSums
}

type usagePeriodSums struct {
	of      map[readKind]time.Duration
	all     time.Duration
	refused uint64
}

func newReadUsage(log *zap.Logger) *readUsage {
	return &readUsage{log: log, now: time.Now, begun: time.Now()}
}

// took records the CPU time that a read used.
func (u *readUsage) took(k readKind, had time.Duration) {
	k.tenant = strings.ToValidUTF8(k.tenant, "?") // metric labels and reports need valid UTF-8
	u.mu.Lock()
	defer u.mu.Unlock()
	u.turn()
	if u.this.of == nil {
		u.this.of = map[readKind]time.Duration{}
	}
	if _, known := u.this.of[k]; !known && len(u.this.of) == usageMost {
		heaviest.DropLighterHalf(u.this.of, time.Duration.Nanoseconds)
	}
	u.this.of[k] += had
	u.this.all += had
}

// refused counts a read that was refused because other reads had used up the capacity.
func (u *readUsage) refused() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.turn()
	u.this.refused++
}

// turn starts a new period if the current one is over. The caller must hold the lock.
func (u *readUsage) turn() {
	passed := u.now().Sub(u.begun)
	if passed < usagePeriod {
		return
	}
	u.was, u.this = u.this, usagePeriodSums{}
	if passed >= 2*usagePeriod {
		u.was = usagePeriodSums{}
	}
	u.begun = u.now()
	if most := u.was.most(); u.was.refused > 0 && len(most) > 0 {
		u.log.Warn("reads were refused because other reads had used up the memory or the concurrency limit", zap.Uint64("refused", u.was.refused),
			zap.String("most_tenant", most[0].tenant), zap.String("most_kind", most[0].kind),
			zap.Duration("most_time", u.was.of[most[0]]), zap.Duration("all_time", u.was.all))
	}
}

// most returns the busiest (tenant, query kind) pairs, at most usageShown of them, sorted by time used.
func (s *usagePeriodSums) most() []readKind {
	var most []readKind
	for k := range s.of {
		at, _ := slices.BinarySearchFunc(most, k, func(a, b readKind) int { return cmp.Compare(s.of[b], s.of[a]) })
		if at < usageShown {
			most = slices.Insert(most, at, k)[:min(len(most)+1, usageShown)]
		}
	}
	return most
}

func (u *readUsage) report() *nodev1.ReadReport {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.turn()
	r := &nodev1.ReadReport{MillicoresAll: millicores(u.was.all), MillicoresMost: uint32(1000 * runtime.GOMAXPROCS(0)), Refused: u.was.refused}
	if most := u.was.most(); len(most) > 0 {
		r.Tenant, r.Kind, r.Millicores = most[0].tenant, most[0].kind, millicores(u.was.of[most[0]])
	}
	return r
}

func millicores(d time.Duration) uint32 { return uint32(1000 * d / usagePeriod) }

var busiestReads = prometheus.NewDesc("skerry_node_busiest_reads_processors",
	"CPU cores used by reads in the last minute, for the three busiest combinations of tenant and query kind.", []string{"tenant", "kind"}, nil)

// Describe and Collect implement prometheus.Collector. The metric has at most three series.
func (u *readUsage) Describe(to chan<- *prometheus.Desc) { to <- busiestReads }

func (u *readUsage) Collect(to chan<- prometheus.Metric) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.turn()
	for _, k := range u.was.most() {
		to <- prometheus.MustNewConstMetric(busiestReads, prometheus.GaugeValue, u.was.of[k].Seconds()/usagePeriod.Seconds(), k.tenant, k.kind)
	}
}
