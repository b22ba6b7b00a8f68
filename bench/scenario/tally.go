package scenario

import (
	"context"
	"sync"
	"time"

	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// jobBlocks is the number of blocks in a full compaction job, by level. These are the defaults of Pyroscope and Skerry.
var jobBlocks = [...]int{20, 10, 10}

// higherJobsLag is how long a job above level 0 may wait before the backlog counts as growing. It is not a number of
// jobs, because even an idle cluster takes seconds to deliver blocks to their tenants' groups and to find jobs there.
const higherJobsLag = 5 * time.Second

// tally follows what a session adds and compacts. From that it knows the compaction backlog and the right size of query
// results, without asking the server. A nil tally records nothing.
type tally struct {
	// The time range of small queries, in Unix milliseconds.
	from, to int64

	mu     sync.Mutex
	queued map[queueKey]int
	// The backlog: how many full jobs of segments wait or run, and since when each full job of a higher level does.
	segmentJobs int
	higherJobs  []time.Time
	// Segments that are not compacted yet.
	segments int
	// Closed and replaced when a job completes.
	progress chan struct{}
	done     Work
	sizes    map[serviceKey]sizeBounds
}

// Work counts completed compaction.
type Work struct {
	Segments uint64
	// By the level of their sources.
	Jobs [len(jobBlocks)]uint64
}

// queueKey names the blocks that are compacted together.
type queueKey struct {
	tenant       string
	shard, level uint32
}

type serviceKey struct{ tenant, service string }

// sizeBounds limit the summed dataset sizes in the result of a small query. The result must hold the acknowledged
// datasets within its time range. It may hold any that were sent, since compaction joins datasets of different times.
type sizeBounds struct{ least, most uint64 }

// Track prepares the session for SmallQueries and Steady. It must be called before the first block is added.
func (s *Session) Track() {
	// Blocks beyond the workload's number follow its end, one in each millisecond.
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

// queue changes the number of blocks that wait under a key. The caller holds the lock.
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
		// Servers take the oldest jobs first, so it hardly matters which job this was.
		t.higherJobs = t.higherJobs[-change:]
	}
}

// drained reports whether no full job is left, and, if asked, no segment either.
func (t *tally) drained(allSegments bool) bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.segmentJobs == 0 && len(t.higherJobs) == 0 && (!allSegments || t.segments <= 0)
}

// awaitRoom waits until there are fewer jobs of segments than given, and no job of a higher level is late.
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
