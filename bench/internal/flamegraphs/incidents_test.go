package flamegraphs

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/skerrydb/skerry/bench/usage"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/proto/blockobject"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// This file has the incidents of the rehearsal.

// These times are shares of the time from the end of placementTime to the end of the rehearsal.
const (
	writerStopsAt  = 0.14
	outageStartsAt = 0.17
	// Catching up may take all CPUs, so the workers of all sides return together, and compete on equal terms.
	outageEndsAt    = 0.62
	leaderCrashesAt = 0.93
)

const (
	// A stopped process stays down for longer than pushInterval, so that every sender meets its absence.
	downtime = 20 * time.Second
	// Both metastores put a segment into a job within 36 s, so one that is this old is part of a backlog.
	overdueAge = time.Minute
	// On a small machine the workers may need this long after the load has ended, because they share its CPUs.
	overtime = 2 * time.Minute
	// A late segment has missed at least one job.
	lateBy = time.Minute
	// roundPod starts the names of the pods whose pushes are late or retried.
	roundPod = "unlucky-"
)

// timeOf returns the time at which a share of the rehearsal has passed.
func (r *rehearsal) timeOf(share float64) time.Time {
	return r.start.Add(placementTime + time.Duration(share*float64(*rehearsalLength-placementTime)))
}

func (r *rehearsal) waitUntil(ctx context.Context, share float64) {
	retry.Pause(ctx, time.Until(r.timeOf(share)))
}

// disturbWritePath restarts a segment-writer, and later crashes the metastore's leader. It also counts the PUTs.
func (r *rehearsal) disturbWritePath(ctx context.Context) {
	r.waitUntil(ctx, 0)
	counted := time.Now()
	puts := r.writes.puts.Load()
	segmentBytes := r.writes.segmentBytes.Load()
	perSecond := func(n int64) float64 { return float64(n) / time.Since(counted).Seconds() }
	before := r.writersCPU()

	r.waitUntil(ctx, writerStopsAt)
	r.steadyPUTs = perSecond(r.writes.puts.Load() - puts)
	r.segmentKiB = perSecond(r.writes.segmentBytes.Load()-segmentBytes) / 1024
	rule := r.rules()[r.heavyTenant+"/"+heavy.name]
	r.progress("the heavy service's limit of shards is %d, and its tenant's is %d",
		rule.GetDatasetShardLimit(), rule.GetTenantShardLimit())
	used := r.writersCPU()
	for i := range used {
		used[i] -= before[i]
	}
	busiest := r.segmentWriters[slices.Index(used, slices.Max(used))]
	if err := r.restartWriter(ctx, busiest); err != nil {
		r.b.Errorf("%s: restart a segment-writer: %v", r.side.name, err)
	}

	r.waitUntil(ctx, leaderCrashesAt)
	if err := r.crashLeader(ctx); err != nil {
		r.b.Errorf("%s: crash the leader: %v", r.side.name, err)
	}

	<-ctx.Done()
	r.allPUTs = perSecond(r.writes.puts.Load() - puts)
}

func (r *rehearsal) writersCPU() (seconds []float64) {
	for _, writer := range r.segmentWriters {
		seconds = append(seconds, usage.CPUSeconds(writer.PID()))
	}
	return seconds
}

// restartWriter stops a segment-writer cleanly, as a rollout does.
func (r *rehearsal) restartWriter(ctx context.Context, writer *pyroscope) error {
	r.progress("the busiest segment-writer stops")
	if err := writer.Terminate(time.Minute); err != nil {
		return err
	}
	retry.Pause(ctx, downtime)
	if err := writer.Start(); err != nil {
		return err
	}
	if err := writer.AwaitReady(ctx); err != nil {
		return err
	}
	r.progress("the segment-writer is back; %d pushes have failed so far", r.failedPushes.Load())
	return nil
}

func (r *rehearsal) crashLeader(load context.Context) error {
	// A short rehearsal ends before the restart, which has to finish all the same.
	ctx, cancel := context.WithTimeout(r.b.Context(), 2*time.Minute)
	defer cancel()
	restart, err := r.killLeader(ctx)
	if err != nil {
		return err
	}
	r.progress("the metastore's leader is killed")
	retry.Pause(load, downtime)
	if err := restart(); err != nil {
		return err
	}
	r.progress("the former leader has restarted; %d pushes have failed so far", r.failedPushes.Load())
	return nil
}

func (r *rehearsal) roundTime(round int) time.Time {
	return r.start.Add(pushInterval + time.Duration(round)*lateBy)
}

// sendLateAndRetried sends two pushes in each round through a segment-writer whose adds do not reach the metastore. At
// the end of the round, the first gets its dead letter. The second never does, so its client retries it elsewhere.
func (r *rehearsal) sendLateAndRetried(ctx context.Context) {
	a := r.account(tenantName(0), 0)
	for round := 0; r.roundTime(round + 1).Before(r.end); round++ {
		at := r.roundTime(round)
		late, retried := r.pools[0][2*round%poolSize], r.pools[0][(2*round+1)%poolSize]
		retriedPod := fmt.Sprint(roundPod, "retried-", round)
		awaitTurn(ctx, at)
		r.front.locked(func() { r.front.segments = nil })
		lateErr := a.push(r.cutOffWriter, serviceName(0), fmt.Sprint(roundPod, "late-", round), late, at)
		var segments []*metastorev1.BlockMeta
		r.front.locked(func() { segments = r.front.segments })
		if err := a.push(r.cutOffWriter, serviceName(0), retriedPod, retried, at); err != nil {
			r.progress("the first attempt of a retried push: %v", err)
		}

		awaitTurn(ctx, at.Add(lateBy))
		for _, segment := range segments {
			id, err := metastorev1.ParseID(segment.Id)
			letter, marshalErr := segment.MarshalVT()
			name := blockobject.DeadLetterOf("", segment.Shard, 0, id).Name()
			r.lateMu.Lock()
			r.lateIDs = append(r.lateIDs, segment.Id)
			r.lateMu.Unlock()
			lateErr = errors.Join(lateErr, err, marshalErr, r.bucket.Put(r.b.Context(), name, letter))
			r.lateSamples = append(r.lateSamples, ruleSample{tenant: a.tenant, date: int64(id.Time()), value: late.total})
		}
		r.record(a, late, lateErr)
		r.record(a, retried, a.push(r.writer, serviceName(0), retriedPod, retried, at))
	}
}

// disturbWorker runs the worker, except during its outage, and measures how long it then takes to catch up.
func (r *rehearsal) disturbWorker(ctx context.Context) {
	untilOutage, cancel := context.WithDeadline(ctx, r.timeOf(outageStartsAt))
	defer cancel()
	r.superviseWorker(untilOutage)
	r.outageStarted.Store(true)
	r.progress("the worker's outage starts")
	// A clean stop finishes the worker's jobs, so that none starts the backlog with a failure.
	if err := r.worker.Terminate(time.Minute); err != nil {
		r.progress("the worker did not stop cleanly: %v", err)
		r.worker.stop()
	}

	r.waitUntil(ctx, outageEndsAt)
	working, stop := context.WithDeadline(r.b.Context(), r.timeOf(1).Add(overtime))
	defer stop()
	var watcher sync.WaitGroup
	watcher.Go(func() {
		r.watchBacklog(working)
		<-ctx.Done()
		r.awaitExports(working)
		stop()
	})
	r.superviseWorker(working)
	r.worker.stop()
	watcher.Wait()
}

// superviseWorker starts the worker. Until the context ends, it kills the worker above its limit, and restarts it.
func (r *rehearsal) superviseWorker(ctx context.Context) {
	for {
		if err := r.worker.Start(); err != nil {
			r.b.Errorf("%s: %v", r.side.name, err)
			return
		}
		for r.worker.Running() {
			if !retry.Pause(ctx, 50*time.Millisecond) {
				return
			}
			// The kernel would drop mapped files before it kills a container, so they do not count.
			mib := usage.AnonymousBytes(r.worker.PID()) / (1 << 20)
			r.peakMiB = max(r.peakMiB, mib)
			if mib > *workerMiB {
				r.worker.stop()
			}
		}
		r.kills++
		r.progress("the worker has ended with %v, and restarts", r.worker.End())
	}
}

// watchBacklog returns when no segment is overdue, or when the context ends. A late segment is overdue when it arrives,
// and waits for its job also without a backlog, so the other segments are timed separately too.
func (r *rehearsal) watchBacklog(ctx context.Context) {
	r.returned = time.Now()
	r.progress("the worker returns")
	for round := 0; ctx.Err() == nil; round++ {
		overdue, late, err := r.overdueSegments(ctx)
		if err == nil {
			if overdue == late && r.punctualTime == 0 {
				r.punctualTime = time.Since(r.returned)
			}
			r.backlog = max(r.backlog, overdue)
			r.backlogLeft = overdue
			if overdue == 0 {
				r.caughtUp = true
				r.catchUpTime = time.Since(r.returned)
				r.progress("the worker has caught up")
				return
			}
			if round%10 == 0 {
				r.progress("%d segments are overdue, of which %d came late", overdue, late)
			}
		}
		retry.Pause(ctx, 3*time.Second)
	}
	r.progress("the worker has not caught up in %.0f s", time.Since(r.returned).Seconds())
}

// overdueSegments uses only the API that both metastores have. Any node may be down, so it tries them all.
func (r *rehearsal) overdueSegments(ctx context.Context) (overdue, late int, err error) {
	request := &metastorev1.QueryMetadataRequest{
		StartTime: r.start.UnixMilli(), EndTime: time.Now().Add(-overdueAge).UnixMilli(), Query: "{}",
	}
	for _, a := range r.accounts {
		if !slices.Contains(request.TenantId, a.tenant) {
			request.TenantId = append(request.TenantId, a.tenant)
		}
	}
	for _, conn := range r.conns {
		var response *metastorev1.QueryMetadataResponse
		response, err = metastorev1.NewMetadataQueryServiceClient(conn).QueryMetadata(ctx, request)
		if err != nil {
			continue
		}
		r.lateMu.Lock()
		defer r.lateMu.Unlock()
		for _, block := range response.Blocks {
			if block.CompactionLevel == 0 {
				overdue++
			}
			if slices.Contains(r.lateIDs, block.Id) {
				late++
			}
		}
		return overdue, late, nil
	}
	return 0, 0, fmt.Errorf("no node responds: %w", err)
}
