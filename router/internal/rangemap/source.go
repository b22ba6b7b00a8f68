// Package rangemap keeps the map of the groups that own the hash space. The map is a guess,
// which the groups correct.
package rangemap

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/sync/singleflight"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
	"github.com/skerrydb/skerry/router/internal/tasks"
)

// ErrNoMap tells that no node has given a range map yet.
var ErrNoMap = errors.New("no range map")

// NoClusterError tells that nodes answer, but wait for a cluster themselves.
type NoClusterError struct {
	told string
	// None was silent: only people can change it.
	certain bool
}

func (e *NoClusterError) Error() string {
	return "no node that answers belongs to a cluster: " + e.told
}

// noClusterPatience is how long silent nodes may take to start, beside others that wait for
// a cluster. It is less than what commands wait for an answer.
const noClusterPatience = 3 * time.Second

// Source keeps the range map: it reads the map from nodes, learns what the groups say
// about themselves, and never goes back to an older descriptor. It may be used from any
// number of goroutines.
type Source struct {
	seeds nodeclient.Seeds
	nodes nodeclient.Nodes
	// Id of the cluster; empty: that of the first map.
	cluster    string
	timeout    time.Duration
	background *tasks.Group
	log        *zap.Logger
	metrics    *mapMetrics

	current atomic.Pointer[clusterv1.Map]
	mu      sync.Mutex    // guards changes of current
	changed chan struct{} // closed with the next change; nil if nobody waits
	reads   singleflight.Group
	// Why the last map could not be the first one: the seeds belong to two clusters. See take.
	conflict atomic.Pointer[error]
	start    int // the seed to ask first: the last one that answered; for the read under way
}

type mapMetrics struct {
	refreshes *prometheus.CounterVec
	hints     prometheus.Counter
	version   prometheus.Gauge
	watched   prometheus.Gauge
	watchEnds *prometheus.CounterVec
}

func newMapMetrics() *mapMetrics {
	return &mapMetrics{
		refreshes: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_map_refreshes_total",
			Help: "Reads of the range map from a node.",
		}, []string{"result"}),
		hints: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "skerry_router_map_hints_total",
			Help: "Corrections of the range map by groups.",
		}),
		version: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_router_map_version",
			Help: "Version of the range map in use. Lower than on other processes for minutes: this one does not reach the directory.",
		}),
		watched: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "skerry_router_map_watched",
			Help: "1 while changes of the range map are followed on a node, else 0.",
		}),
		watchEnds: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_router_map_watch_ends_total",
			Help: "Ends of a watch of the range map, by reason; another node is watched then.",
		}, []string{"reason"}),
	}
}

// New makes a source without a map. An empty cluster means that of the first map; the
// time-out bounds one node's answer.
func New(seeds nodeclient.Seeds, nodes nodeclient.Nodes, cluster string, timeout time.Duration, background *tasks.Group, log *zap.Logger) *Source {
	return &Source{
		seeds: seeds, nodes: nodes, cluster: cluster, timeout: timeout,
		background: background, log: log, metrics: newMapMetrics(),
	}
}

// Map returns the map in use, or nil.
func (s *Source) Map() *clusterv1.Map { return s.current.Load() }

// put takes another map into use. The caller holds the lock.
func (s *Source) put(m *clusterv1.Map) {
	s.current.Store(m)
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// Changed returns a channel that is closed when another map than the present one is in use.
func (s *Source) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.changed
}

// Ready tells whether a map is loaded. Once true it stays true: an old map
// still leads to the groups, which correct it.
func (s *Source) Ready() bool { return s.Map() != nil }

// Refresh reads the map from a node. Callers at the same time share one read.
// It returns the context's error if that ends first; the read goes on.
func (s *Source) Refresh(ctx context.Context) error {
	select {
	case read := <-s.refresh():
		return read.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// refresh has the map read, for whoever asks while the read is under way.
func (s *Source) refresh() <-chan singleflight.Result {
	return s.reads.DoChan("", func() (any, error) { return nil, s.background.Run(s.read) })
}

// RefreshSoon is Refresh for those who do not wait.
func (s *Source) RefreshSoon() { _ = s.refresh() }

// Await returns the map, after waiting for the first one if need be. Where no cluster
// was founded yet it does not wait for one.
func (s *Source) Await(ctx context.Context) (*clusterv1.Map, error) {
	var pauses backoff.Backoff
	begun := time.Now()
	for {
		if m := s.Map(); m != nil {
			return m, nil
		}
		err := s.Refresh(ctx)
		if err == nil {
			continue
		}
		var none *NoClusterError
		lonely := errors.As(err, &none) && (none.certain || time.Since(begun) >= noClusterPatience)
		if lonely || errors.Is(err, tasks.ErrClosed) || pauses.Retry(ctx) != nil {
			return nil, fmt.Errorf("%w: %w", ErrNoMap, err)
		}
	}
}

// Learn takes in what a group said about itself.
func (s *Source) Learn(hints []*clusterv1.Range) {
	s.mu.Lock()
	defer s.mu.Unlock()
	current := s.Map()
	if current == nil || len(hints) == 0 {
		return
	}
	learnt, err := learn(current, hints)
	if err != nil {
		// Say, the owner is a group younger than the map. The caller sees that
		// nothing changed and refreshes.
		s.log.Info("cannot use a group's descriptors", zap.Error(err))
		return
	}
	if learnt != current {
		s.metrics.hints.Inc()
		s.put(learnt)
	}
}

// read reads the map once.
func (s *Source) read(ctx context.Context) error {
	err := s.ask(ctx)
	result := "ok"
	if err != nil {
		result = "failed"
	}
	s.metrics.refreshes.WithLabelValues(result).Inc()
	return err
}

// ask tries the seeds, then the nodes of the map, until one answers. All
// together get a few times one node's time: the next refresh starts elsewhere.
func (s *Source) ask(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			s.background.Panicked("panic while reading the range map", r)
			err = fmt.Errorf("read the range map: panic: %v", r)
		}
	}()
	ctx, cancel := context.WithTimeout(ctx, 4*s.timeout)
	defer cancel()
	seeds := s.seeds()
	var faults []error
	var none *NoClusterError
	for i := range seeds {
		at := (s.start + i) % len(seeds)
		if err := s.askNode(ctx, seeds[at]); err != nil {
			if errors.Is(err, errTwoClusters) {
				return err
			}
			faults = append(faults, err)
			if status.Code(err) == codes.FailedPrecondition && none == nil {
				none = &NoClusterError{told: status.Convert(err).Message()}
			}
			continue
		}
		s.start = at
		return nil
	}
	if len(seeds) > 0 {
		s.start = (s.start + 1) % len(seeds)
	}
	m := s.Map()
	if m == nil && none != nil {
		none.certain = !slices.ContainsFunc(faults, func(err error) bool { return status.Code(err) != codes.FailedPrecondition })
		return none
	}
	if m != nil {
		nodes := m.Proto().GetNodes()
		first := rand.IntN(max(1, len(nodes)))
		for i := range nodes {
			client, err := nodeclient.Of(s.nodes, m, nodes[(first+i)%len(nodes)])
			if err == nil {
				err = s.askNode(ctx, client)
			}
			if err == nil {
				return nil
			}
			faults = append(faults, err)
		}
	}
	return fmt.Errorf("no node gave a range map: %w", errors.Join(faults...))
}

func (s *Source) askNode(ctx context.Context, client nodev1.NodeServiceClient) error {
	call, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	request := &nodev1.RangeMapRequest{}
	if m := s.Map(); m != nil {
		request.MinVersion = m.Version()
	}
	answer, err := client.RangeMap(call, request)
	if err != nil {
		return err
	}
	return s.take(ctx, answer.GetMap())
}

// adopt takes in a directory's map, of whatever age.
func (s *Source) adopt(source *clusterv1.RangeMap) error {
	fetched, err := clusterv1.NewMap(source)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if id := source.GetCluster().GetClusterId(); s.cluster != "" && id != s.cluster {
		return fmt.Errorf("%w: %q, want %q", ErrOtherCluster, id, s.cluster)
	}
	merged, err := succeed(s.Map(), fetched)
	if err != nil {
		return err
	}
	s.put(merged)
	s.metrics.version.Set(float64(merged.Version()))
	return nil
}
