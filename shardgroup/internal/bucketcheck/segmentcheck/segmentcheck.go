// Package segmentcheck checks that the segments which reach the bucket also reach the index. It only reports. See
// DESIGN.md.
package segmentcheck

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/internal/collectors"
	"github.com/skerrydb/skerry/internal/profileids/copies"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/bucketcheck/gaps"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/load"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/peers"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

// These times are multiples of Options.Interval, so by default they are seconds.
const (
	// reviewEvery is the time between two looks at whether the missing segments have been added.
	reviewEvery = 10
	// shortestPause is the least time between two rounds, and usualPause the time if few segments arrive.
	shortestPause, usualPause = 60, 900
	// A round that has failed is repeated within retryPause. That is reported once it has lasted for failingFor.
	retryPause, failingFor = 300, 1800
)

// Options holds the dependencies of a Checker.
type Options struct {
	Bucket   *owner.Bucket
	Cluster  *cluster.Cluster
	Peers    peers.Peers
	Throttle *load.Throttle
	// Limits returns a tenant's retention period.
	Limits func(tenant string) *nodev1.TenantLimits
	// Interval is that of the check of objects. 0 turns this check off too.
	Interval time.Duration
}

// Checker compares the bucket's segments with the groups that the node leads.
type Checker struct {
	options     Options
	log         *zap.Logger
	metrics     *collectors.Set
	comparisons *prometheus.CounterVec

	mu       sync.Mutex
	reports  map[uint64]*nodev1.UnindexedSegments
	failures map[uint64]string
}

// New returns a Checker that does nothing until Lead is called.
func New(options Options, log *zap.Logger) *Checker {
	set := new(collectors.Set)
	c := &Checker{options: options, log: log, metrics: set, reports: map[uint64]*nodev1.UnindexedSegments{}, failures: map[uint64]string{}}
	c.comparisons = set.CounterVec("skerry_segment_checks_total",
		"Comparisons of the bucket's segments with a group that the node leads, by result: ok, missing or failed.", "result")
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

// Failure returns the error of a group's check that has long been failing, or "".
func (c *Checker) Failure() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Max(append(slices.Collect(maps.Values(c.failures)), ""))
}

// Lead checks a group until the context ends.
func (c *Checker) Lead(ctx context.Context, g *raft.Replica) {
	interval := c.options.Interval
	if interval == 0 {
		return
	}
	defer c.publish(g.GroupID, nil, nil)
	var state *check
	var due time.Time
	worked := time.Now()
	var listErr error
	for pause := reviewEvery * interval; loops.Pause(ctx, pause); {
		from, expected := c.expectedFrom(g)
		if !expected || state == nil {
			state = newCheck(c.options.Bucket.Store(), group{g, &c.options})
			due, listErr = time.Now().Add((shortestPause-reviewEvery)*interval), nil
		}
		// Segments are compared only after a review. By then a dead letter that vanished during the listing has been
		// added, and the node has learned of a rebuild that has just ended.
		started := time.Now()
		if state.review(ctx, from) != nil { // The replica is stopping.
			continue
		}
		pause = max(reviewEvery*interval, load.RepeatAfter(time.Since(started)))
		compareErr := state.prove(ctx)
		failure := errors.Join(listErr, compareErr)
		if failure == nil {
			worked = time.Now()
		}
		if time.Since(worked) < failingFor*interval {
			failure = nil
		}
		report := state.report()
		c.publish(g.GroupID, report, failure)
		if !expected || time.Now().Before(due) || time.Since(from) < youngest+shortestPause*interval {
			continue
		}
		r := &round{check: state, from: from, now: time.Now()}
		listErr = r.run(ctx)
		c.count(ctx, report != nil, errors.Join(listErr, compareErr))
		wait := r.pause(usualPause * interval)
		if listErr != nil {
			wait = min(wait, retryPause*interval)
		}
		due = time.Now().Add(max(shortestPause*interval, wait))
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

// publish replaces a group's report and failure. Both may be nil.
func (c *Checker) publish(groupID uint64, report *nodev1.UnindexedSegments, failure error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.failures, groupID)
	if failure != nil {
		first, _, _ := strings.Cut(failure.Error(), "\n")
		c.failures[groupID] = fault.Reportable(first)
	}
	if report == nil {
		delete(c.reports, groupID)
		return
	}
	if c.reports[groupID] == nil {
		c.log.Warn("the bucket has segments that the index lacks; see: skerry doctor", zap.Uint64("group", groupID),
			zap.Uint64("segments", report.GetSegments()), zap.String("object", report.GetExample()))
	}
	c.reports[groupID] = report
}

// group implements index with a leader's replica.
type group struct {
	replica *raft.Replica
	*Options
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
	g.Throttle.Pause(ctx, time.Since(started))
	return unknown, err
}

func (g group) wanted(segment *metastorev1.BlockMeta, id ulid.ULID) ([]*metastorev1.Dataset, error) {
	var all []statemachine.TenantDeletion
	err := g.replica.Inspect(func(v statemachine.View) (err error) {
		all, err = v.TenantDeletions()
		return err
	})
	all = slices.DeleteFunc(all, func(of statemachine.TenantDeletion) bool { return of.Until < id.Time() })
	return slices.DeleteFunc(slices.Clone(segment.GetDatasets()), func(d *metastorev1.Dataset) bool {
		service := copies.ServiceOf(segment, d)
		period := time.Duration(g.Limits(service.Tenant).GetRetention())
		expired := period > 0 && time.Since(time.UnixMilli(d.GetMinTime())) > period
		deleted := slices.ContainsFunc(all, func(of statemachine.TenantDeletion) bool {
			return of.Message().Hides(segment, d)
		})
		return service.Name == "" || expired || deleted
	}), err
}

// blocks queries the streams first, because compacted data moves from there to the tenant's groups.
func (g group) blocks(ctx context.Context, service copies.Service, from, to int64) (all []*metastorev1.BlockMeta, err error) {
	m := g.Cluster.Map()
	lo, hi := clusterv1.TenantSpan(service.Tenant)
	streams, tenants := m.Cover(clusterv1.Keyspace_KEYSPACE_STREAM, 0, 0), m.Cover(clusterv1.Keyspace_KEYSPACE_TENANT, lo, hi)
	for _, piece := range slices.Concat(streams, tenants) {
		found, err := gaps.Query(ctx, g.Peers, &nodev1.QueryRequest{
			GroupId: piece.GroupID, Ranges: []*clusterv1.RangeRef{piece.Ref}, Tenants: []string{service.Tenant},
			StartTime: from, EndTime: to, Selector: service.Selector(),
		})
		if err != nil && status.Code(err) != codes.InvalidArgument { // No query could find the data of an invalid one.
			return nil, fmt.Errorf("querying group %d: %w", piece.GroupID, err)
		}
		for _, encoded := range found {
			block := &metastorev1.BlockMeta{}
			if err := block.UnmarshalVT(encoded.GetBlock()); err != nil {
				return nil, err
			}
			all = append(all, block)
		}
	}
	return all, nil
}
