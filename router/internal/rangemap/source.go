// Package rangemap keeps the router's copy of the range map, which says which group owns each part of the hash space. The copy may be
// out of date, and groups correct it.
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

	"github.com/skerrydb/skerry/internal/collectors"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router/internal/backoff"
	"github.com/skerrydb/skerry/router/internal/nodeclient"
	"github.com/skerrydb/skerry/router/internal/tasks"
)

// ErrNoMap means that no node has returned a range map yet.
var ErrNoMap = errors.New("no range map")

// NoClusterError means that nodes respond, but none of them belongs to a cluster yet.
type NoClusterError struct {
	told string
	// certain is true if every seed responded. Waiting longer then cannot help, because an operator must first create a cluster.
	certain bool
}

func (e *NoClusterError) Error() string {
	return nodev1.NoClusterText + ": " + e.told
}

// noClusterTimeout is how long Await waits for unresponsive seeds to start, when none of the responding seeds belongs to a cluster.
// It is shorter than the timeout of CLI commands.
const noClusterTimeout = 3 * time.Second

// Source keeps the range map. It reads the map from nodes and applies corrections from groups, and never reverts to an older range
// descriptor. It is safe for concurrent use.
type Source struct {
	seeds nodeclient.Seeds
	nodes nodeclient.Nodes
	// cluster is the id of the only cluster whose maps are accepted. If it is empty, the first map that is read sets the cluster.
	cluster    string
	timeout    time.Duration
	background *tasks.Group
	log        *zap.Logger
	metrics    *mapMetrics

	current atomic.Pointer[clusterv1.Map]
	mu      sync.Mutex    // guards changes of current
	changed chan struct{} // closed on the next change; nil if there is no waiter
	reads   singleflight.Group
	// conflict holds the error if the first map was rejected because the seeds belong to two clusters; see Source.take.
	conflict atomic.Pointer[error]
	start    int // index of the seed to try first; only the map read in progress uses it
}

type mapMetrics struct {
	*collectors.Set
	refreshes *prometheus.CounterVec
	hints     prometheus.Counter
	version   prometheus.Gauge
	watched   prometheus.Gauge
	watchEnds *prometheus.CounterVec
}

func newMapMetrics() *mapMetrics {
	set := new(collectors.Set)
	return &mapMetrics{
		Set:       set,
		refreshes: set.CounterVec("skerry_router_map_refreshes_total", "Reads of the range map from a node.", "result"),
		hints: set.Counter("skerry_router_map_hints_total",
			"Times that the router corrected its range map with newer ranges that a group returned."),
		version: set.Gauge("skerry_router_map_version",
			"Version of the range map in use. If it stays lower than on other processes for minutes, this process cannot reach the directory group."),
		watched: set.Gauge("skerry_router_map_watched",
			"1 while the router is watching a node for changes of the range map, otherwise 0."),
		watchEnds: set.CounterVec("skerry_router_map_watch_ends_total",
			"Watches of the range map that ended, by reason. The router then watches another node.", "reason"),
	}
}

// New returns a Source that has no map yet. If the given cluster id is empty, the Source serves the cluster of the first map that it
// reads. The timeout applies to each call to a node.
func New(seeds nodeclient.Seeds, nodes nodeclient.Nodes, cluster string, timeout time.Duration, background *tasks.Group, log *zap.Logger) *Source {
	return &Source{
		seeds: seeds, nodes: nodes, cluster: cluster, timeout: timeout,
		background: background, log: log, metrics: newMapMetrics(),
	}
}

// Map returns the map in use, or nil.
func (s *Source) Map() *clusterv1.Map { return s.current.Load() }

// put replaces the current map and wakes up waiters. The caller holds the lock.
func (s *Source) put(m *clusterv1.Map) {
	s.current.Store(m)
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
}

// Changed returns a channel that is closed when the current map is replaced.
func (s *Source) Changed() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.changed
}

// Ready reports whether a map is loaded. It never becomes false again, because even an old map leads to groups that can correct it.
func (s *Source) Ready() bool { return s.Map() != nil }

// Refresh reads the map from a node. Concurrent callers share one read. If the context ends first, Refresh returns its error and the
// read continues.
func (s *Source) Refresh(ctx context.Context) error {
	select {
	case read := <-s.refresh():
		return read.Err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// refresh starts a read of the map, or joins the read in progress.
func (s *Source) refresh() <-chan singleflight.Result {
	return s.reads.DoChan("", func() (any, error) { return nil, s.background.Run(s.read) })
}

// RefreshSoon is like Refresh, but does not wait for the result.
func (s *Source) RefreshSoon() { _ = s.refresh() }

// Await returns the map, and waits for the first one if necessary. It fails early if the nodes report that no cluster has been created yet.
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
		giveUp := errors.As(err, &none) && (none.certain || time.Since(begun) >= noClusterTimeout)
		if giveUp || errors.Is(err, tasks.ErrClosed) || pauses.Retry(ctx) != nil {
			return nil, fmt.Errorf("%w: %w", ErrNoMap, err)
		}
	}
}

// Learn applies the range descriptors that a group returned with an error.
func (s *Source) Learn(hints []*clusterv1.Range) {
	s.mu.Lock()
	defer s.mu.Unlock()
	current := s.Map()
	if current == nil || len(hints) == 0 {
		return
	}
	learnt, err := learn(current, hints)
	if err != nil {
		// This happens, for example, if a hint names a group that the map does not list yet. The caller then sees that the map is
		// unchanged, and refreshes it.
		s.log.Info("cannot correct the range map with the range descriptors that a group returned", zap.Error(err))
		return
	}
	if learnt != current {
		s.metrics.hints.Inc()
		s.put(learnt)
	}
}

func (s *Source) read(ctx context.Context) error {
	err := s.ask(ctx)
	result := "ok"
	if err != nil {
		result = "failed"
	}
	s.metrics.refreshes.WithLabelValues(result).Inc()
	return err
}

// ask tries the seeds and then the nodes of the map, until one returns a map. The timeout of the whole search is four times the timeout
// for one node. After a failure, the next search starts with another seed.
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
		nodes := slices.DeleteFunc(slices.Clone(m.Proto().GetNodes()), func(n *clusterv1.Node) bool {
			return n.GetState() == clusterv1.NodeState_NODE_STATE_REMOVED
		})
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
	return fmt.Errorf("no node returned a range map: %w", errors.Join(faults...))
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

// adopt merges a map from the directory into the current one. The given map may be older.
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
