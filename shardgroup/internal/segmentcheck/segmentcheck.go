// Package segmentcheck checks that the segments which reach the bucket also reach the index. It only reports. See
// DESIGN.md.
package segmentcheck

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// These times are multiples of Options.Interval, so by default they are seconds.
const (
	// reviewEvery is the time between two looks at whether the missing segments have been added.
	reviewEvery = 10
	// shortestPause and longestPause bound the time between two comparisons.
	shortestPause, longestPause = 60, 900
)

// footersRead is the number of missing segments whose footers are read to find their writers.
const footersRead = 4

// Options holds the dependencies of a Checker.
type Options struct {
	Bucket   *owner.Bucket
	Cluster  *cluster.Cluster
	Throttle *load.Throttle
	// Interval is that of the check of objects. 0 turns this check off too.
	Interval time.Duration
}

// Checker compares the bucket's recent segments with the groups that the node leads.
type Checker struct {
	options     Options
	log         *zap.Logger
	metrics     *collectors.Set
	comparisons *prometheus.CounterVec

	mu      sync.Mutex
	reports map[uint64]*nodev1.UnindexedSegments
}

// New returns a Checker that does nothing until Lead is called.
func New(options Options, log *zap.Logger) *Checker {
	set := new(collectors.Set)
	c := &Checker{options: options, log: log, metrics: set, reports: map[uint64]*nodev1.UnindexedSegments{}}
	c.comparisons = set.CounterVec("skerry_segment_checks_total",
		"Comparisons of the bucket's recent segments with a group that the node leads, by result: ok, missing or failed.", "result")
	for _, result := range []string{"ok", "missing", "failed"} {
		c.comparisons.WithLabelValues(result)
	}
	return c
}

// Collectors returns the metrics of the checker.
func (c *Checker) Collectors() []prometheus.Collector { return c.metrics.Collectors() }

// Reports returns a report for each group that lacks segments.
func (c *Checker) Reports() []*nodev1.UnindexedSegments {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Values(c.reports))
}

// Lead checks a group until the context ends.
func (c *Checker) Lead(ctx context.Context, g *raft.Replica) {
	interval := c.options.Interval
	if interval == 0 {
		return
	}
	defer c.publish(g.GroupID, nil, nil)
	last := &comparison{}
	var writers []string
	due := time.Now().Add(shortestPause * interval)
	for pause := reviewEvery * interval; loops.Pause(ctx, pause); {
		from, expected := c.expectedFrom(g)
		if !expected {
			last = &comparison{}
			due = time.Now().Add(shortestPause * interval)
		}
		// A comparison is published only after a review. By then a dead letter that vanished during the listing has
		// been added, and the node has learned of a rebuild that has just ended.
		started := time.Now()
		if last.review(ctx, from) == nil { // An error means that the replica is stopping.
			c.publish(g.GroupID, last, writers)
		}
		pause = max(reviewEvery*interval, load.RepeatAfter(time.Since(started)))
		if !expected || time.Now().Before(due) || time.Since(from) < youngest+shortestPause*interval {
			continue
		}
		next := &comparison{bucket: c.options.Bucket.Store(), index: group{g, c.options.Throttle}, from: from, now: time.Now()}
		err := next.run(ctx)
		missing := next.missing()
		c.count(ctx, len(missing) > 0, err)
		if err == nil || len(missing) > 0 {
			last = next
			writers = c.writersOf(ctx, missing)
		}
		due = time.Now().Add(max(shortestPause*interval, next.pause(longestPause*interval)))
	}
}

// expectedFrom returns the time from which the group must know all segments of its streams, or false if there is none.
func (c *Checker) expectedFrom(g *raft.Replica) (time.Time, bool) {
	m := c.options.Cluster.Map()
	if m == nil || !c.options.Cluster.Supports(clusterv1.FeatureReplacedBlocks) {
		return time.Time{}, false
	}
	hasStreams := slices.ContainsFunc(m.Proto().GetRanges(), func(r *clusterv1.Range) bool {
		return r.GetGroupId() == g.GroupID && r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM
	})
	from, expected := c.options.Bucket.ExpectsSegmentsFrom()
	if time.Since(from) > oldest {
		from = time.Now().Add(-oldest)
	}
	return from, expected && hasStreams
}

func (c *Checker) count(ctx context.Context, missing bool, err error) {
	switch {
	case ctx.Err() != nil:
	case err != nil:
		c.comparisons.WithLabelValues("failed").Inc()
		c.log.Info("segments could not be compared with the index, so missing ones would go unnoticed", zap.Error(err))
	case missing:
		c.comparisons.WithLabelValues("missing").Inc()
	default:
		c.comparisons.WithLabelValues("ok").Inc()
	}
}

// writersOf returns the writers that a few of the segments name. A segment whose footer cannot be read names none.
func (c *Checker) writersOf(ctx context.Context, missing []blockobject.Location) (writers []string) {
	if len(missing) == 0 {
		return nil
	}
	for i := range footersRead {
		block, _ := blockobject.Read(ctx, c.options.Bucket.Store(), missing[i*(len(missing)-1)/(footersRead-1)].Name())
		if at := int(block.GetCreatedBy()); at > 0 && at < len(block.GetStringTable()) {
			writers = append(writers, fault.Reportable(block.GetStringTable()[at]))
		}
	}
	slices.Sort(writers)
	return slices.Compact(writers)
}

// publish replaces a group's report by the result of a comparison, which may be nil.
func (c *Checker) publish(groupID uint64, last *comparison, writers []string) {
	var missing []blockobject.Location
	if last != nil {
		missing = last.missing()
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(missing) == 0 {
		delete(c.reports, groupID)
		return
	}
	first := missing[0]
	if c.reports[groupID] == nil {
		c.log.Warn("the bucket has segments that the index lacks; see: skerry doctor", zap.Uint64("group", groupID),
			zap.Int("segments", len(missing)), zap.String("object", first.Name()))
	}
	c.reports[groupID] = &nodev1.UnindexedSegments{
		Segments: uint64(len(missing)), Truncated: last.truncated, Example: first.Name(), Writers: writers,
		Oldest: first.ID.Timestamp().UnixNano(), Newest: missing[len(missing)-1].ID.Timestamp().UnixNano(),
	}
}

// group implements index with a leader's replica.
type group struct {
	replica  *raft.Replica
	throttle *load.Throttle
}

func (g group) owns(shard uint32) (owns bool) {
	_ = g.replica.Inspect(func(v statemachine.View) error { // A replica that is stopping owns nothing.
		owns = v.Owns(clusterv1.BlockPoint("", shard)) == nil
		return nil
	})
	return owns
}

func (g group) unknown(ctx context.Context, shard uint32, ids []ulid.ULID) (unknown []ulid.ULID, err error) {
	started := time.Now()
	err = g.replica.Inspect(func(v statemachine.View) (err error) {
		if v.Owns(clusterv1.BlockPoint("", shard)) == nil {
			unknown, err = v.UnknownSegments(shard, ids)
		}
		return err
	})
	g.throttle.Pause(ctx, time.Since(started))
	return unknown, err
}
