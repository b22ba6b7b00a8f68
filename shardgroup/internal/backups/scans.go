package backups

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
)

// A state that is kept holds on to disk space. So it is given up if nobody has asked for it for that long.
const patience = 2 * time.Minute

var errClosed = fmt.Errorf("%w: the node is shutting down", fault.ErrNotReady)

// Scans are those of a node. All methods may be called concurrently.
type Scans struct {
	metrics *metrics
	rest    func() float64
	digests sync.WaitGroup

	mu       sync.Mutex
	sessions map[string]*session
	digest   *digest
	closed   bool
}

// NewScans is told how many times as long as they work scans are to rest.
func NewScans(rest func() float64) *Scans {
	return &Scans{metrics: newMetrics(), rest: rest, sessions: map[string]*session{}}
}

// Busy tells whether anything is being read.
func (s *Scans) Busy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.sessions) > 0 || s.digest != nil && s.digest.life.Err() == nil
}

// Close gives up all states.
func (s *Scans) Close() {
	s.mu.Lock()
	if s.closed = true; s.digest != nil {
		s.digest.end()
	}
	ids := slices.Collect(maps.Keys(s.sessions))
	s.mu.Unlock()
	for _, id := range ids {
		s.End(id)
	}
	s.digests.Wait()
}

// worked counts a piece of work, and rests after it.
func (s *Scans) worked(ctx context.Context, kind string, bytes int, took time.Duration) {
	s.metrics.bytes.WithLabelValues(kind).Add(float64(bytes))
	s.metrics.seconds.WithLabelValues(kind).Add(took.Seconds())
	// What took longer has waited for something else.
	loops.Pause(ctx, time.Duration(s.rest()*float64(min(took, 100*time.Millisecond))))
}

// Kinds of scans.
const forBackup, forDigest = "backup", "digest"

// metrics tell what scans cost.
type metrics struct{ bytes, seconds *prometheus.CounterVec }

func newMetrics() *metrics {
	counter := func(name, help string) *prometheus.CounterVec {
		family := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"kind"})
		family.WithLabelValues(forBackup)
		family.WithLabelValues(forDigest)
		return family
	}
	return &metrics{
		counter("skerry_node_scanned_bytes_total", "Bytes of rows that were read for a backup, or for a digest by which replicas are compared."),
		counter("skerry_node_scan_seconds_total", "Time of work for backups and digests, without rests. Its rate is about the processors that they take."),
	}
}

// Collectors returns the metrics of scans.
func (s *Scans) Collectors() []prometheus.Collector {
	return []prometheus.Collector{s.metrics.bytes, s.metrics.seconds}
}
