package scenario

import (
	"context"
	"sync"
	"time"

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
	// These fields are the compaction backlog. A job enters the backlog once enough blocks are queued to fill it. segmentJobs counts
	// the level-0 jobs that are waiting or running. higherJobs has an element for each pending job of a higher level: the time at
	// which the job entered the backlog.
	segmentJobs int
	higherJobs  []time.Time
	// Segments that are not compacted yet.
	segments int
	// progress is closed and replaced whenever a job completes.
	progress chan struct{}
	done     Work
	sizes    map[serviceKey]sizeBounds
}

// Work counts completed compaction.
type Work struct {
	Segments uint64
	// Jobs counts jobs by the level of their source blocks.
	Jobs [len(jobBlocks)]uint64
}

// queueKey identifies a queue of blocks that can be compacted together.
type queueKey struct {
	tenant       string
	shard, level uint32
}

type serviceKey struct{ tenant, service string }

// sizeBounds holds the lower and upper bound on the total size of the datasets that a query of Session.SmallQueries returns. The
// response must include the acknowledged datasets in the query's time range. It may also include any other dataset that was sent to
// the server, because compaction merges datasets from different times.
type sizeBounds struct{ least, most uint64 }

// Track prepares the session for SmallQueries and Steady. It must be called before the first block is added.
func (s *Session) Track() {
	// Blocks added after the initial load are dated after End, one per millisecond. Extend the range by a minute to include them.
	to := s.g.Settings().End + hour/60
	s.tally = &tally{from: to - hour, to: to, queued: map[queueKey]int{}, progress: make(chan struct{}), sizes: map[serviceKey]sizeBounds{}}
}

func (t *tally) sending(block *metastorev1.BlockMeta) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, d := range block.GetDatasets() {
		key := serviceKey{block.StringAt(d.GetTenant()), block.StringAt(d.GetName())}
		t.sizes[key] = sizeBounds{t.sizes[key].least, t.sizes[key].most + d.GetSize()}
	}
}

func (t *tally) added(block *metastorev1.BlockMeta) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.queue(queueKey{block.TenantName(), block.GetShard(), block.GetCompactionLevel()}, 1)
	for _, d := range block.GetDatasets() {
		if d.GetMaxTime() > t.from && d.GetMinTime() < t.to {
			key := serviceKey{block.StringAt(d.GetTenant()), block.StringAt(d.GetName())}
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
	sources := len(result.GetSourceBlocks().GetBlocks())
	t.queue(queueKey{job.GetTenant(), job.GetShard(), job.GetCompactionLevel()}, -sources)
	for _, block := range result.GetNewBlocks() {
		t.queue(queueKey{block.TenantName(), block.GetShard(), block.GetCompactionLevel()}, 1)
	}
	t.done.Jobs[job.GetCompactionLevel()]++
	if job.GetCompactionLevel() == 0 {
		t.done.Segments += uint64(sources)
	}
	close(t.progress)
	t.progress = make(chan struct{})
}

// queue adjusts the number of blocks in a queue, and updates the backlog. The caller holds the lock.
func (t *tally) queue(key queueKey, blocks int) {
	if int(key.level) >= len(jobBlocks) {
		return
	}
	was, size := t.queued[key], jobBlocks[key.level]
	t.queued[key] = was + blocks
	change := max(0, was+blocks)/size - max(0, was)/size
	switch {
	case key.level == 0:
		t.segmentJobs += change
		t.segments += blocks
	case change > 0:
		t.higherJobs = append(t.higherJobs, time.Now())
	default:
		// A job has completed. Drop the oldest entry, because servers assign the oldest jobs first, so that entry most likely belongs
		// to this job.
		t.higherJobs = t.higherJobs[-change:]
	}
}

// drained reports whether the remaining blocks are too few to fill a job. If allSegments is set, it also requires that all segments
// are compacted.
func (t *tally) drained(allSegments bool) bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.segmentJobs == 0 && len(t.higherJobs) == 0 && (!allSegments || t.segments <= 0)
}

// awaitRoom waits until the compaction backlog is small enough. There must be fewer level-0 jobs than the given number, and no job of
// a higher level may have waited longer than higherJobsLag.
func (t *tally) awaitRoom(ctx context.Context, jobs int) error {
	for {
		t.mu.Lock()
		late := len(t.higherJobs) > 0 && time.Since(t.higherJobs[0]) > higherJobsLag
		room, progress := t.segmentJobs < jobs && !late, t.progress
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

func (t *tally) bounds(key serviceKey) sizeBounds {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.sizes[key]
}

func (t *tally) work() Work {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.done
}
