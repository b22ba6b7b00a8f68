package simcluster

import (
	"context"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// A queue of level 1 gets its first page with its 28th block. A pile has more jobs than that, because some fail.
const pagedQueue, pileJobs = 28, 34

// pileUp gives a tenant's shard a queue of level 1 that is stored in pages. While the other workers are away, one
// worker takes all jobs of a backlog of segments, and then no others. The returned function brings them back.
func (o *operation) pileUp(ctx context.Context, t *tenant) (end func()) {
	o.piling.Store(true)
	o.say("piles up blocks of %s", t.name)
	// Large jobs would make too few blocks. If a change of the setting fails, the run only covers less.
	_ = o.live.Load().changeSettings(ctx, func(s *clusterv1.Settings) { s.JobSegments = clusterv1.MinJobSegments })
	o.sendSegments(ctx, pileJobs*clusterv1.MinJobSegments, func(made time.Time) (data []*datum) {
		o.model.locked(func() { data = append(data, t.send(0, made)) })
		return data
	})
	w := &worker{simulation: o.simulation, version: o.plan.Workers[0], jobs: map[string]*job{}}
	working, cancel := context.WithTimeout(ctx, 90*time.Second)
	defer cancel()
	// The other workers have dropped their jobs. Those come first and with little company, so they need rounds of their own.
	for few := true; few && working.Err() == nil && !o.workersStopped.Load(); {
		few = w.hoard(ctx, working) <= workerSlots
	}
	w.follow(ctx, &metastorev1.PollCompactionJobsResponse{}, time.Now())
	w.running.Wait()

	blocks, _ := o.queryBlocks(ctx, t) // Without responses, the pile is only not counted.
	state, _ := o.live.Load().state(ctx)
	blocks = slices.DeleteFunc(blocks, func(b *metastorev1.BlockMeta) bool { return b.CompactionLevel != 1 || b.Shard != 1 })
	if len(blocks) >= pagedQueue && state.GetMap().GetCluster().Supports(clusterv1.FeatureLongQueues) {
		o.longQueues.Add(1)
	}
	_ = o.live.Load().changeSettings(ctx, func(s *clusterv1.Settings) { s.JobSegments = 0 })
	// These segments wait for the workers. They have all tenants, and so make a large job.
	o.sendSegments(ctx, clusterv1.MaxJobSegments, o.model.ingest)
	return func() { o.piling.Store(false) }
}

// hoard takes all the jobs that the worker can get, finishes them while the context working lasts, and returns their number.
func (w *worker) hoard(ctx, working context.Context) (taken int) {
	// The pace hands the jobs out over several polls. Until one brings none, the worker keeps its results to itself.
	for held := -1; len(w.jobs) > held && len(w.jobs) < 2*pileJobs && !w.workersStopped.Load(); {
		held = len(w.jobs)
		sleep(working, 2*time.Second)
		w.poll(ctx, w.jobs.Poll(2*pileJobs))
	}
	taken = len(w.jobs)
	for !w.workersStopped.Load() && sleep(working, pollInterval) {
		request := w.reports()
		request.JobCapacity = 0
		if w.poll(ctx, request); len(w.jobs) == 0 {
			break
		}
	}
	return taken
}

func (o *operation) sendSegments(ctx context.Context, n int, profiles func(made time.Time) []*datum) {
	for ; n > 0 && sleep(ctx, 10*time.Millisecond); n-- {
		id := ulid.Make()
		if data := profiles(id.Timestamp()); len(data) > 0 {
			o.flush(o.life, id, 1, data)
		}
		if time.Since(id.Timestamp()) >= addTimeout {
			return // During an outage the rest would take half an hour.
		}
	}
}
