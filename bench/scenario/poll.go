package scenario

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/internal/harness/merge"
	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/retry"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Compacted counts the work that the compaction workers completed.
type Compacted struct {
	Jobs, Sources, Results uint64
	// Segments counts the source blocks of level 0.
	Segments uint64
	// Seconds is the time from the start of compaction to the last job.
	Seconds float64
}

// CompactOptions configure the simulated compaction workers.
type CompactOptions struct {
	// Once Draining is set, a worker takes no more jobs, and ends when it has reported its last one. It may be nil.
	Draining *atomic.Bool
	// Slots is the number of jobs that a worker holds at a time.
	Slots int
	// Quiet is a timeout: compaction ends when no worker has had a job for this long. If Session.Track was called, compaction also
	// ends as soon as the waiting blocks are too few to fill a job.
	Quiet time.Duration
	// AllSegments, if set, makes Compact also wait for segments that are too few to fill a job. The server compacts those once they
	// are old enough. The option has an effect only if Session.Track was called.
	AllSegments bool
	// Merges, if set, makes the workers also run the jobs that merge finished blocks. That changes the generated history.
	Merges bool
	// JobTime is how long a job of segments takes on average. Others end at once, because they are much smaller.
	JobTime time.Duration
}

// workers simulates compaction workers. They merge metadata and access no objects, so only the metastore's cost is measured.
// Without footers, they ask every metastore for their sources, as Pyroscope's workers did before 2.5.
type workers struct {
	*Session
	// own holds the connections that the workers use.
	own      []grpc.ClientConnInterface
	options  CompactOptions
	began    time.Time
	held     atomic.Int64
	lastJob  atomic.Int64 // Unix nanoseconds
	lastPoll atomic.Int64 // when the last completed poll started, in Unix nanoseconds
	// failedReads counts the failed calls of GetBlockMetadata.
	failedReads atomic.Uint64

	mu   sync.Mutex
	done Compacted
}

type heldJob = testworker.Job[jobState]

type jobState struct {
	// counted is set if workers.held includes the job.
	counted bool
	result  *metastorev1.CompactedBlocks
	// done is the time from which the result is reported.
	done time.Time
}

// Compact runs workers until nothing is left to compact, and measures their polls. Blocks that are too few to fill a job stay
// uncompacted. If o.Stop is set, the workers instead run until o.Stop returns true. They end with ErrForeignData
// if they get a job with real data.
func (s *Session) Compact(ctx context.Context, c CompactOptions, o pace.Options) (*pace.Measurement, Compacted, error) {
	return s.newWorkers(c).run(ctx, o)
}

func (s *Session) newWorkers(c CompactOptions) *workers {
	c.Slots = max(1, c.Slots)
	w := &workers{Session: s, own: s.conns, options: c, began: time.Now()}
	w.lastJob.Store(w.began.UnixNano())
	return w
}

func (w *workers) run(ctx context.Context, o pace.Options) (_ *pace.Measurement, _ Compacted, err error) {
	ctx, finish := w.untilForeign(ctx)
	defer finish(&err)
	if o.Stop == nil {
		o.Stop = w.idle
	}
	jobs := make([]testworker.Jobs[jobState], o.Callers)
	m, err := pace.Run(ctx, o, func(ctx context.Context, caller int, _ uint64) (func() error, error) {
		if jobs[caller] == nil {
			jobs[caller] = testworker.Jobs[jobState]{}
		}
		if w.draining() && len(jobs[caller]) == 0 {
			return nil, pace.ErrCallerDone
		}
		return w.poll(ctx, caller, jobs[caller])
	})
	if slices.ContainsFunc(jobs, func(held testworker.Jobs[jobState]) bool { return len(held) > 0 }) {
		w.signOff(ctx)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.done.Seconds = time.Unix(0, w.lastJob.Load()).Sub(w.began).Seconds()
	return m, w.done, cmp.Or(err, ctx.Err())
}

func (w *workers) draining() bool { return w.options.Draining != nil && w.options.Draining.Load() }

// signOff sends the last poll of a worker that shuts down, also after an interrupt. Without it, the workers of repeated
// benchmarks would look like one that keeps crashing.
func (w *workers) signOff(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	var all sync.WaitGroup
	for _, conn := range w.own {
		all.Go(func() {
			// The jobs' leases expire in any case.
			_, _ = metastorev1.NewCompactionServiceClient(conn).PollCompactionJobs(ctx, &metastorev1.PollCompactionJobsRequest{})
		})
	}
	all.Wait()
}

// idle reports whether compaction is over. It measures the time without jobs only up to the last poll, because the server may have jobs by now.
func (w *workers) idle() bool {
	return w.held.Load() == 0 &&
		(w.tally.drained(w.options.AllSegments) || time.Duration(w.lastPoll.Load()-w.lastJob.Load()) > w.options.Quiet)
}

const idlePause = 50 * time.Millisecond

// poll reports finished jobs and receives new ones. The returned function computes the results, outside the measured time.
func (w *workers) poll(ctx context.Context, caller int, jobs testworker.Jobs[jobState]) (func() error, error) {
	slots := w.options.Slots
	for _, job := range jobs {
		if !time.Now().Before(job.State.done) {
			job.Result = job.State.result
		}
		if w.ignores(job.CompactionJob) {
			slots++
		}
	}
	if w.draining() {
		slots = 0
	}
	request := jobs.Poll(slots)
	limited, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	started := time.Now().UnixNano()
	answer, err := metastorev1.NewCompactionServiceClient(w.own[caller%len(w.own)]).PollCompactionJobs(limited, request)
	if err != nil {
		w.lastPoll.Store(started)
		return nil, err // the next poll reports the same jobs again
	}
	return func() error {
		w.settleJobs(jobs.Follow(answer))
		w.lastPoll.Store(started)
		return w.compactAll(ctx, caller, jobs)
	}, nil
}

func (w *workers) settleJobs(granted, dropped []*heldJob) {
	for _, job := range dropped {
		w.reported(job.CompactionJob, job.Result)
		if job.State.counted {
			w.held.Add(-1)
		}
	}
	for _, job := range granted {
		if compacts(job.CompactionJob) && !job.State.counted {
			job.State.counted = true
			w.held.Add(1)
			w.lastJob.Store(time.Now().UnixNano())
		}
	}
}

// compacts reports whether a job has source blocks. A job without source blocks only deletes the objects of blocks that were compacted
// earlier. Such a job comes long after that compaction, so the benchmark does not wait for it.
func compacts(job *metastorev1.CompactionJob) bool {
	return len(job.GetSourceBlocks()) > 0 && !merges(job)
}

// ignores reports whether the workers hold a job without running it. By default they do that with merges, because
// responses are checked against the generated history, and both metastores must have the same.
func (w *workers) ignores(job *metastorev1.CompactionJob) bool {
	return merges(job) && !w.options.Merges
}

// merges reports whether a job merges fully compacted blocks, which only Skerry asks for.
func merges(job *metastorev1.CompactionJob) bool {
	return int(job.GetCompactionLevel()) >= len(jobBlocks) && len(job.GetSourceBlocks()) > 1 && job.GetDeleteFilter() == nil
}

func (w *workers) reported(job *metastorev1.CompactionJob, result *metastorev1.CompactedBlocks) {
	if len(result.GetSourceBlocks().GetBlocks()) == 0 {
		return
	}
	w.tally.compacted(job, result)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.done.Jobs++
	if job.GetCompactionLevel() == 0 {
		w.done.Segments += uint64(len(result.GetSourceBlocks().GetBlocks()))
	}
	w.done.Sources += uint64(len(result.GetSourceBlocks().GetBlocks()))
	w.done.Results += uint64(len(result.GetNewBlocks()))
	w.lastJob.Store(time.Now().UnixNano())
}

// compactAll computes the results of the worker's jobs. It returns an error only for a wrong response. A failed call is retried after
// the next poll.
func (w *workers) compactAll(ctx context.Context, caller int, jobs testworker.Jobs[jobState]) error {
	running := slices.DeleteFunc(slices.Collect(maps.Values(jobs)), func(j *heldJob) bool {
		// Holding a real merge would keep it from real workers.
		return j.State.result != nil || w.ignores(j.CompactionJob) && w.foreignPart(j.CompactionJob, nil) == ""
	})
	if len(running) == 0 {
		retry.Pause(ctx, idlePause)
		return nil
	}
	var slots errgroup.Group
	slots.SetLimit(w.options.Slots)
	for _, job := range running {
		slots.Go(func() error { return w.compact(ctx, caller, job) })
	}
	return slots.Wait()
}

func (w *workers) compact(ctx context.Context, caller int, job *heldJob) error {
	limited, cancel := context.WithTimeout(ctx, w.timeout)
	defer cancel()
	index := metastorev1.NewIndexServiceClient(w.own[caller%len(w.own)])
	answer, err := index.GetBlockMetadata(limited, job.Sources())
	if err != nil {
		w.failedReads.Add(1)
		return nil
	}
	sources := answer.GetBlocks()
	for _, block := range sources {
		if !slices.Contains(job.SourceBlocks, block.GetId()) {
			return fmt.Errorf("job %s: the server returned block %s, which was not requested", job.Name, block.GetId())
		}
	}
	if !w.accepts(job.CompactionJob, sources) || w.ignores(job.CompactionJob) {
		return nil
	}
	made := merge.Blocks(job.CompactionJob, job.Token, sources, true)
	job.State.result = testworker.Report(job.CompactionJob, sources, made)
	if mean := w.options.JobTime; mean > 0 && job.CompactionLevel == 0 {
		job.State.done = time.Now().Add(mean*3/4 + rand.N(mean/2+1))
	}
	return nil
}

// CheckBytes queries all datasets of each tenant, and compares their total sizes per service with the blocks that were added.
// Compaction preserves these totals.
func (s *Session) CheckBytes(ctx context.Context) error {
	want := s.g.Bytes(s.Added())
	for _, tenant := range s.g.Tenants() {
		got, err := s.bytesOf(ctx, tenant)
		if err != nil {
			return err
		}
		for _, service := range append(s.g.Services(), "") {
			if got[service] != want[tenant][service] {
				return &WrongError{fmt.Sprintf("%s, service %q: the datasets total %d bytes, want %d", tenant, service, got[service], want[tenant][service])}
			}
			delete(got, service)
		}
		for service := range got {
			return &WrongError{fmt.Sprintf("%s: the response has service %q, which was never added", tenant, service)}
		}
	}
	return nil
}

// WrongError reports an incorrect response.
type WrongError struct{ what string }

func (e *WrongError) Error() string { return "wrong response: " + e.what }

func (s *Session) bytesOf(ctx context.Context, tenant string) (map[string]uint64, error) {
	limited, cancel := context.WithTimeout(ctx, retryTimeout)
	defer cancel()
	answer, err := s.queries(0).QueryMetadata(limited, &metastorev1.QueryMetadataRequest{
		TenantId: []string{tenant}, StartTime: 0, EndTime: math.MaxInt64 / 2_000_000, Query: "{}",
	})
	if err != nil {
		return nil, fmt.Errorf("query all blocks of %s: %w", tenant, err)
	}
	sums := map[string]uint64{}
	for _, block := range answer.GetBlocks() {
		for _, d := range block.GetDatasets() {
			if of := block.StringAt(d.GetTenant()); of != tenant {
				return nil, &WrongError{fmt.Sprintf("a dataset of tenant %s was returned for tenant %s", of, tenant)}
			}
			sums[block.StringAt(d.GetName())] += d.GetSize()
		}
	}
	return sums, nil
}
