package scenario

import (
	"context"
	"iter"
	"math"
	"slices"
	"sync"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// jobBlocks is the number of blocks in a full compaction job, by level. These are the defaults of Pyroscope and Skerry.
var jobBlocks = [...]int{20, 10, 10}

// higherJobsLag is how long a compaction job above level 0 may wait before the backlog counts as growing. A limit on the number of
// waiting jobs would not work, because such jobs wait even in an idle cluster: it takes seconds to deliver blocks to their tenants'
// groups and to plan the jobs there.
const higherJobsLag = 5 * time.Second

// tally records the blocks that a session adds and compacts. From them it derives the compaction backlog and the expected size of
// query results, without asking the server. A nil tally records nothing.
type tally struct {
	// The time range that Session.SmallQueries asks for, in Unix milliseconds.
	from, to int64

	mu     sync.Mutex
	queued map[queueKey]int
	// jobs counts each queue's entries in backlog.
	jobs map[queueKey]int
	// lastJob is the number of segments in each shard's last job. A server that makes large jobs lets about as many wait.
	lastJob map[uint32]int
	// fixedJob, if not 0, is the number of segments that the server is set to put into each job.
	fixedJob int
	// balance is 1 for each queued block. It is -1 for a block that was compacted before its arrival was noted, or that
	// the server had before the tally started.
	balance map[string]int
	// backlog holds, by level, the time at which each waiting or running job got enough blocks to be full.
	backlog [len(jobBlocks)][]time.Time
	// Segments that are not compacted yet.
	segments int
	// progress is closed and replaced whenever a job completes.
	progress chan struct{}
	done     Work
	sizes    map[sizeKey]sizeBounds
}

// Work counts completed compaction.
type Work struct {
	Segments uint64
	// Jobs counts jobs by the level of their source blocks.
	Jobs [len(jobBlocks)]uint64
	// Results counts the blocks that the jobs have made.
	Results uint64
}

// queueKey identifies a queue of blocks that can be compacted together.
type queueKey struct {
	tenant       string
	shard, level uint32
}

type serviceKey struct{ tenant, service string }

// sizeKey names the datasets whose sizes are summed. With a hint, these are a tenant's indexes in the blocks that have
// the hinted service.
type sizeKey struct {
	serviceKey
	hint string
}

// sizeKeys yields each dataset of a block with each key under which it counts.
func sizeKeys(block *metastorev1.BlockMeta) iter.Seq2[sizeKey, *metastorev1.Dataset] {
	return func(yield func(sizeKey, *metastorev1.Dataset) bool) {
		var hints []string // The services of a tenant precede its index.
		for _, d := range block.GetDatasets() {
			key := serviceKey{block.StringAt(d.GetTenant()), block.StringAt(d.GetName())}
			if !yield(sizeKey{serviceKey: key}, d) {
				return
			}
			if key.service != "" {
				hints = append(hints, key.service)
				continue
			}
			slices.Sort(hints)
			for _, hint := range slices.Compact(hints) {
				if !yield(sizeKey{key, hint}, d) {
					return
				}
			}
			hints = hints[:0]
		}
	}
}

// sizeBounds holds the lower and upper bound on the total size of the datasets that a query of Session.SmallQueries returns. The
// response must include the acknowledged datasets in the query's time range. It may also include any other dataset that was sent to
// the server, because compaction merges datasets from different times.
type sizeBounds struct{ least, most uint64 }

// Track prepares the session for SmallQueries and Steady. It must be called before the first block is added.
func (s *Session) Track() {
	// Blocks added after the initial load are dated after End, one per millisecond. Extend the range by a minute to include them.
	to := s.g.Settings().End + hour/60
	s.tally = &tally{
		from: to - hour, to: to, queued: map[queueKey]int{}, balance: map[string]int{},
		progress: make(chan struct{}), sizes: map[sizeKey]sizeBounds{}, jobs: map[queueKey]int{}, lastJob: map[uint32]int{},
	}
	if s.g.Settings().Shape.Deployment() {
		s.dates.on.Store(true)
		s.tally.to = math.MaxInt64
	}
}

// ExpectJobsOf tells a tracking session that the server has this value of the setting job-segments.
func (s *Session) ExpectJobsOf(segments int) {
	s.tally.mu.Lock()
	defer s.tally.mu.Unlock()
	s.tally.fixedJob = segments
}

func (t *tally) sending(block *metastorev1.BlockMeta) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for key, d := range sizeKeys(block) {
		t.sizes[key] = sizeBounds{t.sizes[key].least, t.sizes[key].most + d.GetSize()}
	}
}

func (t *tally) added(block *metastorev1.BlockMeta) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue(queueKey{block.TenantName(), block.GetShard(), block.GetCompactionLevel()}, block.GetId(), 1)
	for key, d := range sizeKeys(block) {
		if d.GetMaxTime() > t.from && d.GetMinTime() < t.to {
			t.sizes[key] = sizeBounds{t.sizes[key].least + d.GetSize(), t.sizes[key].most}
		}
	}
}

func (t *tally) compacted(job *metastorev1.CompactionJob, result *metastorev1.CompactedBlocks) {
	if t == nil || int(job.GetCompactionLevel()) >= len(jobBlocks) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	sources := result.GetSourceBlocks().GetBlocks()
	if job.GetCompactionLevel() == 0 {
		t.lastJob[job.GetShard()] = min(len(sources), clusterv1.MaxJobSegments)
	}
	for _, id := range sources {
		t.queue(queueKey{job.GetTenant(), job.GetShard(), job.GetCompactionLevel()}, id, -1)
	}
	for _, block := range result.GetNewBlocks() {
		t.queue(queueKey{block.TenantName(), block.GetShard(), block.GetCompactionLevel()}, block.GetId(), 1)
	}
	t.done.Jobs[job.GetCompactionLevel()]++
	t.done.Results += uint64(len(result.GetNewBlocks()))
	if job.GetCompactionLevel() == 0 {
		t.done.Segments += uint64(len(sources))
	}
	close(t.progress)
	t.progress = make(chan struct{})
}

// queue notes that a block enters (1) or leaves (-1) a queue, and updates the backlog. The caller holds the lock.
func (t *tally) queue(key queueKey, id string, change int) {
	if int(key.level) >= len(jobBlocks) {
		return
	}
	before := t.balance[id]
	t.balance[id] += change
	if t.balance[id] == 0 {
		delete(t.balance, id)
	}
	if min(before, before+change) != 0 {
		return
	}
	if key.level == 0 {
		t.segments += change
	}
	size := jobBlocks[key.level]
	if key.level == 0 {
		size = max(size, t.lastJob[key.shard], t.fixedJob)
	}
	t.queued[key] += change
	for ; t.jobs[key] < t.queued[key]/size; t.jobs[key]++ {
		t.backlog[key.level] = append(t.backlog[key.level], time.Now())
	}
	// The oldest entries go, whichever job has completed, so that a server's order of jobs does not matter.
	for ; t.jobs[key] > t.queued[key]/size; t.jobs[key]-- {
		t.backlog[key.level] = t.backlog[key.level][1:]
	}
}

// lag returns how far the compaction of a level is behind. The caller holds the lock.
func (t *tally) lag(level int) time.Duration {
	if len(t.backlog[level]) == 0 {
		return 0
	}
	return time.Since(t.backlog[level][0])
}

// drained reports whether the remaining blocks are too few to fill a job. If allSegments is set, it also requires that all segments
// are compacted.
func (t *tally) drained(allSegments bool) bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.backlog[0])+len(t.backlog[1])+len(t.backlog[2]) == 0 && (!allSegments || t.segments <= 0)
}

// awaitRoom waits until the compaction backlog is small enough. There must be fewer level-0 jobs than the given number, and no job of
// a higher level may have waited longer than higherJobsLag.
func (t *tally) awaitRoom(ctx context.Context, jobs int) error {
	for {
		t.mu.Lock()
		late := max(t.lag(1), t.lag(2)) > higherJobsLag
		room, progress := len(t.backlog[0]) < jobs && !late, t.progress
		t.mu.Unlock()
		if room {
			return nil
		}
		select {
		case <-progress:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (t *tally) bounds(key sizeKey) sizeBounds {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sizes[key]
}

func (t *tally) work() Work {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.done
}
