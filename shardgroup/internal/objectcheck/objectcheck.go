// Package objectcheck finds broken blocks: indexed blocks whose object is absent or has the wrong size, and blocks that keep failing in compaction. It only
// reports them, because a wrong or unmounted bucket looks like lost objects.
//
// Each group's leader walks through the group's index, and asks the bucket for the size of one object at a time. Every other request goes to a "suspect"
// instead: a source block of a failed job, or a block that is known to be broken. A replica that stops leading keeps its place in the walk, and keeps checking
// and reporting what it has found, so that leader changes cannot keep an alert from firing. Nothing is stored on disk.
//
// Every node also looks for the newest segments. While it does not find them, it reports that instead of any block.
package objectcheck

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math/bits"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oklog/ulid/v2"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/cluster"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/shardgroup/internal/owner"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
	"github.com/skerrydb/skerry/statemachine/index"
	"github.com/skerrydb/skerry/statemachine/queue"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// reviewInterval is the time between two searches for the source blocks of failed jobs. These searches read only the local state.
	reviewInterval = 5 * time.Second
	// restIntervals is the pause before each walk through the index, and between two checks of one suspect block, as a multiple of the request interval.
	restIntervals = 300
	// reviewedMax bounds the blocks of failed jobs that a review reads at each level, and brokenMax the blocks that a node reports.
	reviewedMax, brokenMax = 2000, 10
	// A replica's first walk starts at blocks of a random age up to startAgeMax. Otherwise, with frequent restarts, newer blocks would never be reached.
	startAgeMax = 31 * 24 * time.Hour

	none, absent, resized = nodev1.BrokenBlock_PROBLEM_UNSPECIFIED, nodev1.BrokenBlock_PROBLEM_ABSENT, nodev1.BrokenBlock_PROBLEM_RESIZED
	failing               = nodev1.BrokenBlock_PROBLEM_FAILS_COMPACTION
)

var labels = map[nodev1.BrokenBlock_Problem]string{absent: "absent", resized: "resized", failing: "fails_compaction"}

// Checker finds the broken blocks of the groups that the node leads or has led.
type Checker struct {
	bucket  *owner.Bucket
	cluster *cluster.Cluster
	limits  func(tenant string) *nodev1.TenantLimits
	log     *zap.Logger
	found   *prometheus.CounterVec
	listed  *prometheus.GaugeVec

	mu     sync.Mutex
	broken map[block]nodev1.BrokenBlock_Problem

	// missed holds the last new segments that were absent in a row. Only Run uses it.
	missed []block
	// elsewhere is set while the segment-writers seem to use another bucket or prefix.
	elsewhere atomic.Pointer[nodev1.BrokenBlock]

	// logged is when an error of the bucket was last logged. Only Run uses it.
	logged time.Time
}

// block identifies an entry in the index of a group.
type block struct {
	group *raft.Replica
	queue.Key
	id ulid.ULID
}

func (b block) object() string { return blockobject.Of(b.Tenant, b.Shard, b.Level, b.id).Name() }

// New returns a Checker that does nothing until Run is called.
func New(bucket *owner.Bucket, cluster *cluster.Cluster, limits func(tenant string) *nodev1.TenantLimits, log *zap.Logger) *Checker {
	c := &Checker{
		bucket: bucket, cluster: cluster, limits: limits, log: log, broken: map[block]nodev1.BrokenBlock_Problem{},
		found: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "skerry_broken_blocks_total",
			Help: "Indexed blocks that were found broken, by problem: the object is absent or resized, or the block keeps failing in compaction.",
		}, []string{"problem"}),
		listed: prometheus.NewGaugeVec(prometheus.GaugeOpts{
			Name: "skerry_broken_block", Help: "1 for each of up to 10 broken blocks that the node has found. See skerry doctor.",
		}, []string{"object", "problem"}),
	}
	for _, label := range labels {
		c.found.WithLabelValues(label)
	}
	return c
}

// Collectors returns the metrics of the checker.
func (c *Checker) Collectors() []prometheus.Collector {
	return []prometheus.Collector{c.found, c.listed}
}

// Broken returns the broken blocks, sorted by object.
func (c *Checker) Broken() (all []*nodev1.BrokenBlock) {
	if report := c.elsewhere.Load(); report != nil {
		return []*nodev1.BrokenBlock{report}
	}
	for b, problem := range c.known() {
		all = append(all, &nodev1.BrokenBlock{Object: fault.Reportable(b.object()), Problem: problem})
	}
	slices.SortFunc(all, func(a, b *nodev1.BrokenBlock) int { return strings.Compare(a.GetObject(), b.GetObject()) })
	return all
}

func (c *Checker) known() map[block]nodev1.BrokenBlock_Problem {
	c.mu.Lock()
	defer c.mu.Unlock()
	return maps.Clone(c.broken)
}

// note records a block's problem, or that it has none. The problem "failing" never replaces another one, because a lost or resized object explains failed
// jobs. If the list is full, an absent or resized object displaces a failing block, which may be healthy.
func (c *Checker) note(b block, problem nodev1.BrokenBlock_Problem) {
	c.mu.Lock()
	defer c.mu.Unlock()
	was, object := c.broken[b], fault.Reportable(b.object())
	replaced := b
	for other, its := range c.broken {
		if was == none && len(c.broken) == brokenMax && its == failing && (problem == absent || problem == resized) {
			replaced, was = other, failing
		}
	}
	if was == problem || was != none && problem == failing {
		return
	}
	if was == none && len(c.broken) == brokenMax {
		if problem != failing { // a failing block is noted at each look, so it would count many times
			c.found.WithLabelValues(labels[problem]).Inc()
		}
		return
	}
	delete(c.broken, replaced)
	c.listed.DeleteLabelValues(fault.Reportable(replaced.object()), labels[was])
	if problem != none {
		c.broken[b] = problem
		c.listed.WithLabelValues(object, labels[problem]).Set(1)
		c.found.WithLabelValues(labels[problem]).Inc()
		c.log.Warn("a block is broken; see: skerry doctor", zap.String("object", object), zap.String("problem", labels[problem]))
	}
}

// walk is the state of the checks in one group.
type walk struct {
	*Checker
	group *raft.Replica
	rest  time.Duration
	// pending holds the unchecked blocks of the index shard at position. ended is when the last walk ended and the pause began.
	suspects, pending []block
	position          index.ShardKey
	ended             time.Time
	// checked has the time of each suspect's last check. An entry is kept for 100 times rest, which is longer than a round through all suspects.
	checked map[block]time.Time
	walked  bool // The last request checked the next block of the index, and not a suspect.
}

// Run checks blocks until the context ends. It makes one request to the bucket per interval at most, and none if the interval is 0.
// Errors are dropped here: the bucket's client and the replicas report their own, and the next walk or review repeats the work.
func (c *Checker) Run(ctx context.Context, all groups.Groups, interval time.Duration) {
	walks, reviews, turns := map[*raft.Replica]*walk{}, time.Tick(reviewInterval), time.Tick(interval)
	for turn := 0; ctx.Err() == nil; {
		select {
		case <-ctx.Done():
		case <-reviews:
			for _, g := range all.Led() {
				start := index.ShardKey{Partition: uint64(time.Now().Add(-rand.N(startAgeMax)).Unix())}
				walks[g] = cmp.Or(walks[g], &walk{Checker: c, group: g, rest: restIntervals * interval, position: start, ended: time.Now(), checked: map[block]time.Time{}})
			}
			for g, w := range walks {
				if running, _ := all.Data(g.GroupID); running == g {
					_ = g.Inspect(w.review) // After an error the next review reads the same rows.
					continue
				}
				delete(walks, g)
				w.keep(func(block) bool { return false })
			}
		case <-turns:
			turn++
			probed := turn%probeTurns == 0 && c.probe(ctx, all)
			if probed || c.elsewhere.Load() != nil {
				continue
			}
			for g, w := range walks { // The order is random, so no group starves.
				if len(w.suspects) > 0 || g.Epoch() != 0 && time.Since(w.ended) >= w.rest {
					_ = w.step(ctx) // A block that was skipped is checked in the next pass.
					break
				}
			}
		}
	}
}

// keep resets the suspects to the group's broken blocks for which selected returns true, and forgets its other broken blocks.
func (w *walk) keep(selected func(block) bool) {
	w.suspects = nil
	for b := range w.known() {
		if b.group == w.group && selected(b) {
			w.suspects = append(w.suspects, b)
		} else if b.group == w.group {
			w.note(b, none)
		}
	}
}

// serves reports whether a group has a block, and owns its range.
func serves(v statemachine.View, b block) bool {
	lacking, err := v.Absent(b.Tenant, b.Shard, []string{b.id.String()})
	return err == nil && len(lacking) == 0 && v.Owns(clusterv1.BlockPoint(b.Tenant, b.Shard)) == nil
}

// review forgets the broken blocks that have left the index, finds those that keep failing, and chooses the next suspects.
func (w *walk) review(v statemachine.View) error {
	w.keep(func(b block) bool { return serves(v, b) })
	if w.elsewhere.Load() != nil {
		return nil
	}
	c, _ := w.cluster.Watch()
	largest := queue.Full
	largest[0] = max(largest[0], int(c.GetSettings().GetJobSegments()))
	for level := range uint32(queue.Levels) {
		limit := len(w.suspects) + reviewedMax
		for batch, err := range v.Queue.Returned(level) {
			if err != nil || len(w.suspects) >= limit || w.group.Epoch() == 0 {
				break
			}
			for _, text := range batch.GetBlocks() {
				id, _ := ulid.Parse(text) // The queue has no invalid id.
				b := block{w.group, batch.Key, id}
				w.suspects = append(w.suspects, b)
				// Each failure halves a batch. A block with more failures than it takes to halve the largest job down to one block has failed on its own.
				if int(batch.GetAttempts()) > bits.Len(uint(largest[level]-1)) && len(batch.GetBlocks()) == 1 && serves(v, b) {
					w.note(b, failing)
				}
			}
		}
	}
	maps.DeleteFunc(w.checked, func(_ block, at time.Time) bool { return time.Since(at) >= 100*w.rest })
	w.suspects = slices.DeleteFunc(w.suspects, func(b block) bool { return time.Since(w.checked[b]) < w.rest })
	// New suspects go first, and then those that have waited longest, so that each gets its turn.
	slices.SortStableFunc(w.suspects, func(a, b block) int { return w.checked[a].Compare(w.checked[b]) })
	return nil
}

// step checks the next block. It does nothing during a restore or unless this cluster owns the bucket, because index and bucket may then differ.
func (w *walk) step(ctx context.Context) error {
	c, _ := w.cluster.Watch()
	if w.bucket.Store() == nil || !w.bucket.TakenOver() || c.GetRestoration().Open() {
		return nil
	}
	w.walked = len(w.suspects) == 0 || !w.walked && w.group.Epoch() != 0 && time.Since(w.ended) >= w.rest
	if w.walked && len(w.pending) == 0 {
		if err := w.group.Inspect(w.advance); len(w.pending) == 0 {
			return err
		}
	}
	var b block
	if !w.walked {
		b, w.suspects = w.suspects[0], w.suspects[1:]
		w.checked[b] = time.Now()
	} else {
		b, w.pending = w.pending[0], w.pending[1:]
	}
	object, err := w.bucket.Store().Attributes(ctx, b.object())
	lost := errors.Is(err, objects.ErrNotFound) || errors.Is(err, objects.ErrName)
	if err != nil && !lost {
		if ctx.Err() == nil && time.Since(w.logged) >= time.Hour { // log at most hourly, because a failing bucket fails every step
			w.logged = time.Now()
			w.log.Info("an object could not be checked, so its loss would go unnoticed", zap.String("object", b.object()), zap.Error(err))
		}
		return err
	}
	// The index is read after the bucket, because compaction may replace the block at any time.
	return w.group.Inspect(func(v statemachine.View) error {
		size, err := v.ObjectBytes(b.Tenant, b.Shard, b.id)
		switch {
		case err != nil || !serves(v, b):
		case lost && w.expired(v, b):
			w.note(b, none)
		case lost:
			w.note(b, absent)
		case size != 0 && size != uint64(object.Size):
			w.note(b, resized)
		case w.known()[b] != failing:
			w.note(b, none)
		}
		return err
	})
}

// expired reports whether all data of a tenant's block is past its period. A lifecycle rule may then remove the object
// some hours before retention removes the block.
func (w *walk) expired(v statemachine.View, b block) (expired bool) {
	limits := w.limits(b.Tenant)
	if b.Tenant == "" || limits.GetRetention() == 0 || limits.GetRetentionError() != "" {
		return false
	}
	err := v.Index.EachBlock(index.KeyOf(b.id, b.Tenant, b.Shard), func(info index.BlockInfo) {
		if info.ID == b.id {
			expired = time.Since(time.UnixMilli(info.Max)) >= time.Duration(limits.GetRetention())
		}
	})
	return expired && err == nil
}

// advance goes to the next index shard that has blocks. After the last one the walk rests, and then starts again.
func (w *walk) advance(v statemachine.View) error {
	err := v.Index.Partitions(w.position, func(shard index.ShardInfo) (bool, error) {
		listed, err := v.Index.List(shard.ShardKey)
		for _, l := range listed {
			w.pending = append(w.pending, block{w.group, queue.Key{Tenant: shard.Tenant, Shard: shard.Shard, Level: l.Level}, l.ID})
		}
		w.position = shard.ShardKey
		return len(listed) == 0, err
	})
	if len(w.pending) == 0 {
		w.position, w.ended = index.ShardKey{}, time.Now()
	}
	return err
}
