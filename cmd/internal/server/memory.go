package server

import (
	"io/fs"
	"math"
	"os"
	"runtime/debug"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/server/memory"
	"github.com/skerrydb/skerry/internal/cgroup"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

const memoryLimitInterval = 5 * time.Second

// divideMemory resolves the automatic memory sizes. Under a cgroup limit it also sets Go's memory limit, unless GOMEMLIMIT is set.
func (s *server) divideMemory() {
	root := os.DirFS("/")
	limit, limited := cgroup.Find(root)
	plan := planMemory(s.settings, limit, limited)
	if limited {
		s.boundMemory(limit, plan)
	}
	s.settings.CacheBytes, s.settings.MemtableBytes = plan.StoreCache, plan.Memtable
	s.settings.IndexCacheBytes, s.settings.AnswersBytesMax = plan.IndexCache, plan.Answers
	s.settings.RequestsBytesMax, s.queryCacheBytes = plan.Requests, plan.QueryCache
	s.boundAnswers(plan.Answers)
	if os.Getenv("GOGC") == "" && os.Getenv("GOMEMLIMIT") == "" {
		plan.KeepHeadroom()
	}
	s.background.Go(func() { memory.ReleaseWhenIdle(s.streams) })
	s.background.Go(func() { s.followMemoryLimit(root, limit, plan.Sizes) })
}

func planMemory(settings config.Server, limit cgroup.Limit, limited bool) memory.Plan {
	set := memory.Sizes{
		Budget: settings.MemoryBytes, StoreCache: settings.CacheBytes, Memtable: settings.MemtableBytes,
		IndexCache: settings.IndexCacheBytes, Answers: settings.AnswersBytesMax, Requests: settings.RequestsBytesMax,
	}
	if limited {
		return memory.Divide(limit.Bytes, set, settings.HasNode())
	}
	return memory.Unlimited(limit.Bytes, set) // without a limit, cgroup.Find returns the memory of the machine
}

// followMemoryLimit adapts Go's memory limit and the metrics when the cgroup's limit is set, changed or removed. The given sizes stay fixed.
func (s *server) followMemoryLimit(root fs.FS, last cgroup.Limit, sizes memory.Sizes) {
	for retry.Pause(s.streams, memoryLimitInterval) {
		limit, limited := cgroup.Find(root)
		if limit.Bytes == last.Bytes || !limited && !last.Readable() {
			continue
		}
		s.log.Warn("the memory limit has changed: Go's heap follows it, but caches, responses and requests keep their sizes until a restart",
			zap.Int64("from", last.Bytes), zap.Int64("to", limit.Bytes))
		last = limit
		if limited {
			s.boundMemory(limit, memory.Divide(limit.Bytes, sizes, s.settings.HasNode()))
			continue
		}
		if os.Getenv("GOMEMLIMIT") == "" {
			debug.SetMemoryLimit(math.MaxInt64)
		}
		for _, gauge := range memoryGauges(limit) {
			s.metrics.Unregister(gauge)
		}
	}
}

func (s *server) boundAnswers(bytes int64) {
	s.answers = wirecodec.NewMemory(bytes)
	s.gaugeFunc("skerry_answers_bytes", "Memory of responses that are being built or sent. "+
		"Near half of -limits.max-answers-bytes, large queries wait for each other.",
		func() float64 { used, _, _ := s.answers.Used(); return float64(used) })
	s.gaugeFunc("skerry_answers_waiting", "Queries that are waiting for memory for their responses. Each waits until shortly before its deadline.",
		func() float64 { _, waiting, _ := s.answers.Used(); return float64(waiting) })
	s.metrics.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "skerry_answers_refused_total",
		Help: "Queries refused because they waited too long for memory for their responses, or too many waited. " +
			"If this increases, raise -limits.max-answers-bytes or narrow the queries.",
	}, func() float64 { _, _, refused := s.answers.Used(); return float64(refused) }))
}

func (s *server) boundMemory(limit cgroup.Limit, plan memory.Plan) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(plan.GoLimit(memory.Cgo))
	}
	fields := []zap.Field{
		zap.Int64("limit", limit.Bytes), zap.String("group", "/"+limit.Group), zap.Int64("go", debug.SetMemoryLimit(-1)),
		zap.Int64("limits.max-requests-bytes", plan.Requests),
	}
	if s.settings.HasNode() {
		fields = append(fields, zap.Int64("store.cache-bytes", plan.StoreCache), zap.Int64("store.memtable-bytes", plan.Memtable),
			zap.Int64("store.index-cache-bytes", plan.IndexCache), zap.Int64("limits.max-answers-bytes", plan.Answers))
	}
	if plan.Excess > 0 {
		s.log.Warn("the memory limit is too low for the configured sizes, and the process may be killed: raise the limit, "+
			"or lower store.cache-bytes and store.memtable-bytes, or set both to 0 to have them sized automatically",
			append(fields, zap.Int64("lacking", plan.Excess))...)
	} else {
		s.log.Info("memory is limited: dividing the limit among the components", fields...)
	}
	for _, gauge := range memoryGauges(limit) {
		s.metrics.Unregister(gauge) // the gauge of an earlier limit
		s.metrics.MustRegister(gauge)
	}
}

func memoryGauges(limit cgroup.Limit) []prometheus.Collector {
	return []prometheus.Collector{
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "skerry_memory_limit_bytes", Help: "Memory limit of the process's cgroup. Absent if there is no limit.",
		}, func() float64 { return float64(limit.Bytes) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "skerry_memory_used_bytes", Help: "Memory that counts towards the limit, excluding inactive file pages. At the limit the process is killed.",
		}, func() float64 { return float64(limit.Used()) }),
	}
}
