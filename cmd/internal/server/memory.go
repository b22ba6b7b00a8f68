package server

import (
	"os"
	"runtime/debug"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/bench/usage/cgroup"
	"github.com/skerrydb/skerry/cmd/internal/server/memory"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

// divideMemory resolves the automatic memory sizes. Under a cgroup limit it also sets Go's memory limit, unless GOMEMLIMIT is set.
func (s *server) divideMemory() {
	limit, limited := cgroup.Find(os.DirFS("/"))
	set := memory.Sizes{
		StoreCache: s.settings.CacheBytes, Memtable: s.settings.MemtableBytes,
		IndexCache: s.settings.IndexCacheBytes, Answers: s.settings.AnswersBytesMax, Requests: s.settings.RequestsBytesMax,
	}
	plan := memory.Plan{Sizes: set.Or(memory.Ample)}
	if limited {
		plan = memory.Divide(limit.Bytes, set, s.settings.HasNode())
		s.boundMemory(limit, plan)
	}
	s.settings.CacheBytes, s.settings.MemtableBytes = plan.StoreCache, plan.Memtable
	s.settings.IndexCacheBytes, s.settings.AnswersBytesMax = plan.IndexCache, plan.Answers
	s.settings.RequestsBytesMax = plan.Requests
	s.boundAnswers(plan.Answers)
	if os.Getenv("GOGC") == "" && os.Getenv("GOMEMLIMIT") == "" {
		plan.KeepHeadroom()
	}
}

func (s *server) boundAnswers(bytes int64) {
	s.answers = wirecodec.NewMemory(bytes)
	s.metrics.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "skerry_answers_bytes", Help: "Memory of answers that are being built, or that clients have not taken yet. Near -limits.max-answers-bytes, large questions wait for each other.",
		}, func() float64 { used, _, _ := s.answers.Used(); return float64(used) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "skerry_answers_waiting", Help: "Questions that wait for memory for their answers, a second at most.",
		}, func() float64 { _, waiting, _ := s.answers.Used(); return float64(waiting) }),
		prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "skerry_answers_refused_total", Help: "Questions refused because others had the memory for answers. Growth: raise -limits.max-answers-bytes, or ask for less at once.",
		}, func() float64 { _, _, refused := s.answers.Used(); return float64(refused) }),
	)
}

func (s *server) boundMemory(limit cgroup.Limit, plan memory.Plan) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(plan.Go)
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
		s.log.Warn("memory is limited to less than what is set needs, and the process may be killed: raise the limit, or lower store.cache-bytes and store.memtable-bytes, or set them to 0",
			append(fields, zap.Int64("lacking", plan.Excess))...)
	} else {
		s.log.Info("memory is limited, and divided", fields...)
	}
	s.metrics.MustRegister(
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "skerry_memory_limit_bytes", Help: "Limit of memory of the control group. Missing where there is none.",
		}, func() float64 { return float64(limit.Bytes) }),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "skerry_memory_used_bytes", Help: "Memory that counts towards the limit, without pages of files that were not used lately. At the limit the process is killed.",
		}, func() float64 { return float64(limit.Used()) }),
	)
}
