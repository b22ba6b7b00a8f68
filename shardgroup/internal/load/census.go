package load

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// shardsAtOnce is the number of index shards read in one transaction.
	shardsAtOnce = 256
	// pointsMost limits how many points (positions in the hash space) of a range are counted separately. Beyond that, neighbours are merged.
	pointsMost = 1 << 17
	// A range is recounted when its group's block count has changed by the fraction 1/driftOneIn, or at all
	// after countLasts.
	driftOneIn = 50
	countLasts = time.Hour
	// After exactShards index shards of a tenant range, a count reads as few as one in sampledOneIn partitions. That
	// number is odd, so that the sample has all times of day.
	exactShards, sampledOneIn = 4096, 17
	// inheritedBlocks is the size above which a new range takes its size from the range that it was split from.
	inheritedBlocks = 2 * exactShards
	// countKept is how long a count is cached after its last request.
	countKept = 10 * time.Minute
)

// Replica is the part of a Raft replica that the Census reads.
type Replica interface {
	Inspect(func(statemachine.View) error) error
	Describe() *nodev1.GroupReplica
	// Keep stores a count in the group, if the cluster's data format allows that.
	Keep(context.Context, statemachine.ScanKey, []byte) error
}

// Census measures the size of ranges in the background, one at a time, and caches the results while they are valid. A count reads two
// rows of each index shard. A Census is safe for concurrent use.
type Census struct {
	// replica returns nil for a group that has no replica on this node.
	replica  func(group uint64) Replica
	throttle *Throttle
	wake     chan struct{}
	// worked is the time that the current round of counts has taken, without its pauses. Only Run uses it.
	worked time.Duration

	mu sync.Mutex
	// ranges is keyed by range id. A range gets a new id when its bounds or its group change.
	ranges map[uint64]*counted
	due    []*counted
	// rests is the earliest time at which the next recount of any range may start.
	rests time.Time
}

type counted struct {
	of *clusterv1.Range
	size
	asked time.Time
	// done is closed when the pending count ends. It is nil if no count is pending.
	done chan struct{}
}

// NewCensus returns a Census for a node's replicas. The caller must start Run.
func NewCensus(replica func(group uint64) Replica, throttle *Throttle) *Census {
	return &Census{replica: replica, throttle: throttle, wake: make(chan struct{}, 1), ranges: map[uint64]*counted{}}
}

// Samples returns the requested sizes, and the number of ranges whose size is still unknown. It waits for pending counts until the
// context ends; those counts then continue in the background.
func (c *Census) Samples(ctx context.Context, request *nodev1.MeasureLoadRequest) (samples []*nodev1.LoadSample, uncounted uint32) {
	var pending []chan struct{}
	for _, r := range request.GetRanges() {
		if replica := c.replica(r.GetGroupId()); replica != nil {
			if done := c.want(r, replica.Describe().GetBlocks()); done != nil {
				pending = append(pending, done)
			}
		}
	}
	loops.Wake(c.wake)
	for _, done := range pending {
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	hot := slices.Sorted(slices.Values(request.GetHotTenants()))
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range request.GetRanges() {
		known := c.ranges[r.GetRangeId()]
		if known == nil || known.at.IsZero() {
			uncounted++
			continue
		}
		coarse := coarsener{grain: float64(request.GetGrain())}
		for _, p := range known.points {
			weight := float64(p.blocks)
			// Give each point (position in the hash space) of a hot tenant or of a stream its own sample. Query load is divided among
			// points by their block counts, and every query reads all streams.
			_, exact := slices.BinarySearch(hot, clusterv1.TenantStart(p.at))
			if (exact || r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_STREAM) && len(coarse.samples) < exactMost {
				weight = math.Inf(1)
			}
			coarse.add(r.GetKeyspace(), p.at, p.at, &nodev1.Load{Blocks: p.blocks, Bytes: p.bytes}, weight)
		}
		samples = append(samples, coarse.samples...)
	}
	return samples, uncounted
}

// Bytes returns the size of a range without waiting. The size is 0 until the range has been counted.
func (c *Census) Bytes(r *clusterv1.Range) (bytes uint64) {
	ended, end := context.WithCancel(context.Background())
	end()
	samples, _ := c.Samples(ended, &nodev1.MeasureLoadRequest{Ranges: []*clusterv1.Range{r}, Grain: math.MaxUint64})
	for _, s := range samples {
		bytes += s.GetLoad().GetBytes()
	}
	return bytes
}

// exactMost limits how many points (positions in the hash space) of a range get a sample of their own. Further points are merged into
// samples of the requested size.
const exactMost = 4096

// want schedules a count of a range unless the cached count is still valid. It returns a channel that is closed after the count, or
// nil if none is needed.
func (c *Census) want(r *clusterv1.Range, blocks uint64) chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	known := c.ranges[r.GetRangeId()]
	if known == nil {
		known = &counted{of: r, size: c.inherit(r, blocks)}
		c.ranges[r.GetRangeId()] = known
	}
	known.asked = time.Now()
	recount := known.outdated(blocks) && time.Now().After(c.rests)
	if known.done == nil && (known.at.IsZero() || recount) {
		known.done, c.due = make(chan struct{}), append(c.due, known)
	}
	return known.done
}

// inherit returns a new range's part of a valid count of the range that it was split from. So moving one tenant does not count
// the rest of its group again. A small part gets no size, because its own count is cheap and exact.
func (c *Census) inherit(r *clusterv1.Range, blocks uint64) size {
	span := &clusterv1.RangeRef{Keyspace: r.GetKeyspace(), Lo: r.GetLo(), Hi: r.GetHi()}
	for _, whole := range c.ranges {
		if whole.of.GetGroupId() != r.GetGroupId() || !whole.of.Covers(span) || whole.outdated(blocks) {
			continue
		}
		part, inside := size{blocks: whole.blocks, at: whole.at}, uint64(0)
		for _, p := range whole.points {
			if r.Contains(p.at) {
				part.points, inside = append(part.points, p), inside+p.blocks
			}
		}
		if inside > inheritedBlocks {
			return part
		}
	}
	return size{}
}

// Run counts until the context ends.
func (c *Census) Run(ctx context.Context) {
	for ctx.Err() == nil {
		loops.PauseUnless(ctx, countKept, c.wake)
		began := time.Now()
		c.worked = 0
		for _, known := range c.takeDue() {
			size, err := c.measure(ctx, known.of)
			c.mu.Lock()
			if err == nil { // after an error, the next request schedules the count again
				known.size = size
			}
			close(known.done)
			known.done, c.rests = nil, began.Add(RepeatAfter(c.worked))
			c.mu.Unlock()
		}
	}
}

func (c *Census) takeDue() (due []*counted) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.ranges, func(_ uint64, known *counted) bool { return time.Since(known.asked) > countKept })
	due, c.due = c.due, nil
	return due
}

var errNotHere = errors.New("the range is not on this node")

// measure returns the size that the group has stored, if that is recent. Otherwise it counts, and stores a costly count.
func (c *Census) measure(ctx context.Context, r *clusterv1.Range) (s size, err error) {
	replica := c.replica(r.GetGroupId())
	if replica == nil {
		return s, errNotHere
	}
	blocks := replica.Describe().GetBlocks()
	err = replica.Inspect(func(v statemachine.View) error {
		stored, err := v.KeptScan(statemachine.RangeScan(r))
		s = decodeSize(r, stored)
		return err
	})
	if err != nil || !s.outdated(blocks) {
		return s, err
	}
	points, visited, err := c.count(ctx, replica, r)
	s = size{points, blocks, time.Now()}
	if err == nil && visited >= shardsAtOnce && r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT {
		_ = replica.Keep(ctx, statemachine.RangeScan(r), s.encode(r)) // After an error, the next leader counts again.
	}
	return s, err
}

func (c *Census) count(ctx context.Context, replica Replica, r *clusterv1.Range) (points []point, visited int, err error) {
	oneIn := uint64(1)
	for next := []byte(nil); ctx.Err() == nil; visited += shardsAtOnce {
		if visited == exactShards && r.GetKeyspace() == clusterv1.Keyspace_KEYSPACE_TENANT {
			oneIn = sampledOneIn
		}
		began := time.Now()
		err := replica.Inspect(func(v statemachine.View) (err error) {
			if !slices.ContainsFunc(v.Ranges, func(own *clusterv1.Range) bool { return own.GetRangeId() == r.GetRangeId() }) {
				return errNotHere
			}
			next, err = v.Index.SampledSizes(r, next, shardsAtOnce, oneIn, func(at, blocks, bytes uint64) {
				points = tally(points, point{at, blocks, bytes})
			})
			return err
		})
		if err != nil {
			return nil, 0, err
		}
		if next == nil {
			err = replica.Inspect(func(v statemachine.View) (err error) {
				points, err = withUnindexed(ctx, v, r, points)
				return err
			})
			c.worked += time.Since(began)
			return points, visited, err
		}
		took := time.Since(began)
		c.worked += took
		c.throttle.Pause(ctx, took)
	}
	return nil, 0, ctx.Err()
}

// withUnindexed takes the sizes of a range's index shards, sorted by hash value, and adds the blocks that the group tracks outside the index.
func withUnindexed(ctx context.Context, v statemachine.View, r *clusterv1.Range, indexed []point) (all []point, err error) {
	if r.GetKeyspace() != clusterv1.Keyspace_KEYSPACE_TENANT {
		return indexed, nil
	}
	for blocks, err := range v.UnindexedBetween(ctx, r.GetLo(), r.GetHi()) {
		if err != nil {
			return nil, err
		}
		for len(indexed) > 0 && indexed[0].at <= blocks.Point {
			all, indexed = tally(all, indexed[0]), indexed[1:]
		}
		all = tally(all, point{blocks.Point, blocks.Blocks, blocks.Bytes})
	}
	for _, p := range indexed {
		all = tally(all, p)
	}
	return all, nil
}

// tally adds an index shard's size to a list that is sorted by position in the hash space. If the list gets too long, it merges
// neighbouring entries that are small.
func tally(points []point, p point) []point {
	if n := len(points); n > 0 && points[n-1].at == p.at {
		points[n-1].blocks, points[n-1].bytes = points[n-1].blocks+p.blocks, points[n-1].bytes+p.bytes
		return points
	}
	if len(points) < pointsMost {
		return append(points, p)
	}
	all, fewer := uint64(0), points[:1]
	for _, p := range points {
		all += p.blocks
	}
	for _, p := range points[1:] {
		if fewer[len(fewer)-1].blocks+p.blocks <= 4*all/pointsMost {
			p.at = fewer[len(fewer)-1].at
		}
		fewer = tally(fewer, p)
	}
	return append(fewer, p)
}
