package replicadata

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
)

// idleTimeout is how long a pinned state is kept without being requested. Pinned states are released because they hold disk space.
const idleTimeout = 2 * time.Minute

var errClosed = fmt.Errorf("%w: the node is shutting down", fault.ErrNotReady)

// Scans manages the backup sessions and the digest computation of a node. All methods may be called concurrently.
type Scans struct {
	metrics  *metrics
	throttle *load.Throttle
	digests  sync.WaitGroup
	// known has the knownTables of each group that the node has saved since it started.
	known sync.Map

	mu       sync.Mutex
	sessions map[string]*session
	digest   *digest
	closed   bool
}

// NewScans returns the Scans of a node.
func NewScans(throttle *load.Throttle) *Scans {
	return &Scans{metrics: newMetrics(), throttle: throttle, sessions: map[string]*session{}}
}

// Busy reports whether a backup session is open or a digest is being computed.
func (s *Scans) Busy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.sessions) > 0 || s.digest != nil && s.digest.life.Err() == nil
}

// Close stops all scans and releases all pinned states.
func (s *Scans) Close() {
	s.mu.Lock()
	s.closed = true
	if s.digest != nil {
		s.digest.end()
	}
	ids := slices.Collect(maps.Keys(s.sessions))
	s.mu.Unlock()
	for _, id := range ids {
		s.End(id)
	}
	s.digests.Wait()
}

// worked records a piece of work in the metrics, and then pauses in proportion to its duration.
func (s *Scans) worked(ctx context.Context, kind string, bytes int, took time.Duration) {
	s.metrics.bytes.WithLabelValues(kind).Add(float64(bytes))
	s.metrics.seconds.WithLabelValues(kind).Add(took.Seconds())
	s.throttle.Pause(ctx, took)
}

// These are the values of the metrics' "kind" label.
const forBackup, forDigest = "backup", "digest"

type metrics struct{ bytes, seconds *prometheus.CounterVec }

func newMetrics() *metrics {
	counter := func(name, help string) *prometheus.CounterVec {
		family := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"kind"})
		family.WithLabelValues(forBackup)
		family.WithLabelValues(forDigest)
		return family
	}
	return &metrics{
		counter("skerry_node_scanned_bytes_total", "Bytes of rows read for backups, or for the digests that compare replicas."),
		counter("skerry_node_scan_seconds_total", "Time spent on backups and digests, excluding pauses. Its rate is roughly the CPU cores that they use."),
	}
}

// Collectors returns the metrics of scans.
func (s *Scans) Collectors() []prometheus.Collector {
	return []prometheus.Collector{s.metrics.bytes, s.metrics.seconds}
}
