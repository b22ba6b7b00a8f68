package simcluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/internal/harness/testworker/release"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// These are the defaults of Pyroscope's compaction-worker.
	pollInterval, workerTimeout, cleanupTimeout = 5 * time.Second, 5 * time.Second, 15 * time.Second
	workerSlots                                 = 6
)

var errCrash = errors.New("the job has crashed")

// worker behaves like a compaction-worker of Pyroscope.
type worker struct {
	*simulation
	// version is the worker's release. The zero value is the newest.
	version release.Version
	// slots replaces workerSlots if it is not 0.
	slots   int
	jobs    testworker.Jobs[jobState]
	running sync.WaitGroup
}

type job = testworker.Job[jobState]

type jobState struct {
	// assigned is the start time of the poll that returned the job.
	assigned time.Time
	cancel   context.CancelFunc
	// done is closed when the job has ended. result is then nil if it has failed.
	done   chan struct{}
	result *metastorev1.CompactedBlocks
}

func (w *worker) run(ctx context.Context) {
	defer w.running.Wait()
	for pause := rand.N(pollInterval); sleep(ctx, pause); pause = pollInterval {
		if w.workersStopped.Load() || w.piling.Load() {
			w.follow(ctx, &metastorev1.PollCompactionJobsResponse{}, time.Now())
			continue
		}
		w.poll(ctx, w.reports())
	}
}

// poll sends one request. After an error the worker reports the same jobs again.
func (w *worker) poll(ctx context.Context, request *metastorev1.PollCompactionJobsRequest) {
	call := time.Now()
	_ = w.call(ctx, workers, "polls", workerTimeout, func(limited context.Context, c *cluster) error {
		response, err := c.compaction.PollCompactionJobs(limited, request)
		if err == nil {
			w.reported(request)
			w.follow(ctx, response, call)
		}
		return err
	})
}

// reports returns the next poll request, with the status of each job. A job that has failed is dropped without a report.
func (w *worker) reports() *metastorev1.PollCompactionJobsRequest {
	for name, j := range w.jobs {
		select {
		case <-j.State.done:
			if j.Result = j.State.result; j.Result == nil {
				delete(w.jobs, name)
			}
		default:
		}
	}
	return w.jobs.Poll(cmp.Or(w.slots, workerSlots))
}

// reported drops the jobs whose success a poll has reported. If a job's lease was certainly still valid, it tells the model that the cluster knows the results.
func (w *worker) reported(request *metastorev1.PollCompactionJobsRequest) {
	for _, update := range request.StatusUpdates {
		if update.CompactedBlocks == nil {
			continue
		}
		assigned, sources := w.jobs[update.Name].State.assigned, update.CompactedBlocks.SourceBlocks
		level := w.jobs[update.Name].CompactionLevel
		delete(w.jobs, update.Name)
		for _, block := range update.CompactedBlocks.NewBlocks {
			w.model.touch(objectOf(block), "is reported", func(o *object) {
				if time.Since(assigned) < w.scale.compaction.Lease && o.owed.Before(assigned) {
					o.owed = assigned
					w.model.abandonIfExpired(o)
				}
				for _, id := range sources.Blocks {
					source := w.model.objects[objectName(sources.Tenant, sources.Shard, level, id)]
					source.results = append(source.results, o)
					source.abandonResults()
					if source.assigned.After(assigned) { // The segment got another job before this one was reported.
						w.model.abandonCancelled(source, ulid.MustParse(id).Timestamp())
					}
				}
			})
		}
	}
}

// follow starts the new jobs in a poll's response, and cancels the worker's jobs that the response no longer assigns to it.
func (w *worker) follow(ctx context.Context, response *metastorev1.PollCompactionJobsResponse, call time.Time) {
	for _, assigned := range response.CompactionJobs {
		w.model.judgeJob(assigned, call)
	}
	granted, dropped := w.jobs.Follow(response)
	for _, j := range dropped {
		j.State.cancel()
	}
	for _, j := range granted {
		if j.State.done == nil {
			w.start(ctx, j.CompactionJob, &j.State, call)
		}
	}
}

func (w *worker) start(ctx context.Context, assigned *metastorev1.CompactionJob, j *jobState, call time.Time) {
	for _, tombstone := range assigned.Tombstones {
		w.running.Go(func() { w.clean(ctx, tombstone) }) // The job does not wait for its deletions.
	}
	own, cancel := context.WithCancel(ctx)
	*j = jobState{assigned: call, cancel: cancel, done: make(chan struct{})}
	w.running.Go(func() {
		defer close(j.done)
		defer cancel()
		var err error
		j.result, err = w.compact(own, assigned)
		if err != nil && len(assigned.SourceBlocks) > 0 {
			w.model.log("job %s fails: %v", assigned.Name, err)
		}
	})
}

// compact runs a job, and returns its report. That is empty if the worker misses the job's sources.
func (w *worker) compact(ctx context.Context, j *metastorev1.CompactionJob) (*metastorev1.CompactedBlocks, error) {
	runner := release.Worker{Version: w.version, Bucket: w.objects, NotFound: objects.ErrNotFound, Metastore: w.lookUp}
	if w.version == release.V24Footers && w.footersOff.Load() {
		runner.Version = release.V22
	}
	return runner.Run(ctx, j, func(task release.Task) ([]*metastorev1.BlockMeta, error) { return w.write(ctx, task) })
}

func (w *worker) lookUp(
	ctx context.Context, request *metastorev1.GetBlockMetadataRequest,
) (*metastorev1.GetBlockMetadataResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, workerTimeout)
	defer cancel()
	return w.metastoreOf(workers).index.GetBlockMetadata(ctx, request)
}

// read returns the data of each source. It returns ErrNotFound if an object is missing.
func (w *worker) read(ctx context.Context, task release.Task) (sources []content, err error) {
	for t := w.trouble.Load(); t != nil && (t.only == "" || t.only == task.Job.Tenant); t = w.trouble.Load() {
		if t.blind {
			return nil, objects.ErrNotFound
		}
		if !t.hangs || !sleep(ctx, pollInterval) {
			return nil, errCrash
		}
	}
	for _, source := range task.Sources {
		start, _, err := w.objects.GetRange(ctx, objectOf(source), 0, 1)
		if err != nil {
			return nil, err
		}
		if start[0] == 0 { // All kinds of damage clear the first byte.
			return nil, fmt.Errorf("%s is damaged", objectOf(source))
		}
		sources = append(sources, contentOf(w.model.dataOf(source)))
	}
	w.model.judgeSources(task, sources)
	return sources, nil
}

// merge returns the data that the worker writes for each tenant, and the attempts of repeated pushes that it drops.
func (w *worker) merge(sources []content) (kept map[string]content, dropped map[string][]*datum) {
	datasets := map[string][][]*datum{}
	for _, source := range sources {
		for name, data := range source {
			datasets[name] = append(datasets[name], data)
		}
	}
	kept, dropped = map[string]content{}, map[string][]*datum{}
	for name, parts := range datasets {
		tenant := parts[0][0].tenant.name
		if kept[tenant] == nil {
			kept[tenant] = content{}
		}
		data, repeats := w.version.Profiles(parts, (*datum).push)
		kept[tenant][name] = data
		dropped[tenant] = append(dropped[tenant], repeats...)
	}
	return kept, dropped
}

// write merges a job's sources into one block for each tenant.
func (w *worker) write(ctx context.Context, task release.Task) (blocks []*metastorev1.BlockMeta, err error) {
	data, err := w.read(ctx, task)
	if err != nil {
		return nil, err
	}
	j, sources := task.Job, task.Sources
	kept, dropped := w.merge(data)
	var ids []string
	for _, source := range sources {
		ids = append(ids, source.Id)
	}
	longest := []time.Duration{time.Second, 4 * time.Second, 4 * time.Second, 25 * time.Second}[rand.N(4)]
	for nth, tenant := range slices.Sorted(maps.Keys(kept)) {
		if !sleep(ctx, rand.N(longest)/time.Duration(len(kept))) || rand.N(100) == 0 {
			return nil, errCrash
		}
		id := resultID(ids, nth)
		block, err := w.upload(ctx, id, tenant, j.Shard, task.Level, kept[tenant], "job "+j.Name)
		w.model.locked(func() {
			result := w.model.objects[objectName(tenant, j.Shard, task.Level, id.String())]
			result.dropped = dropped[tenant]
			for _, source := range sources {
				o := w.model.objects[objectOf(source)]
				result.dropped = append(result.dropped, o.dropped...)
				result.twin = result.twin || o.twin
			}
		})
		if err != nil {
			return nil, err
		}
		blocks = append(blocks, block)
	}
	w.compacted.Add(1)
	if j.CompactionLevel == 0 && len(sources) > w.scale.compaction.Compaction.Levels[0].BlocksMax {
		w.largeJobs.Add(1)
	}
	if j.CompactionLevel == 3 && len(sources) > 1 {
		w.merged.Add(1)
	}
	return blocks, nil
}

// dataOf returns the data of the datasets that a block's metadata lists.
func (m *model) dataOf(block *metastorev1.BlockMeta) (data []*datum) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, dataset := range block.Datasets {
		data = append(data, m.objects[objectOf(block)].data.of(block, dataset)...)
	}
	return data
}

// clean deletes the objects of a tombstone.
func (w *worker) clean(ctx context.Context, tombstone *metastorev1.Tombstones) {
	ctx, cancel := context.WithTimeout(ctx, cleanupTimeout)
	defer cancel()
	assigned := time.Now()
	sleep(ctx, rand.N(cleanupTimeout/2))
	by := " by the tombstone " + tombstone.GetBlocks().GetName() + tombstone.GetShard().GetName()
	for _, name := range w.model.bucket.covered(tombstone) {
		switch err := w.objects.Delete(ctx, name); {
		case err == nil:
			w.deleted.Add(1)
			w.model.touch(name, "is deleted"+by, func(o *object) {
				o.abandon() // A late job may write it again, unknown to the cluster.
				if tombstone.GetShard() != nil && w.mayGoWithPartition(o, assigned) {
					o.lose()
				}
			})
		case !errors.Is(err, objects.ErrNotFound):
			w.model.touch(name, "may not be deleted"+by, (*object).abandon)
		}
	}
	if tombstone.GetShard() != nil {
		w.partitions.Add(1)
	}
}

// covered returns the names of the objects that a tombstone deletes.
func (b *bucket) covered(tombstone *metastorev1.Tombstones) []string {
	return release.Covered(tombstone, func(folder string) (names []string) {
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, entry := range b.list(objects.ListOptions{Prefix: folder}) {
			names = append(names, entry.Name)
		}
		return names
	})
}
