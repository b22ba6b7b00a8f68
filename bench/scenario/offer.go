package scenario

import (
	"context"
	"errors"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/usage"
	"github.com/skerrydb/skerry/internal/retry"
)

const (
	// Each worker has offerSlots, and one more for each ratePerSlot segments a second. That is room for 1.6 jobs for each
	// segment, which causes at most 0.6, so the slots limit no rate.
	offerWorkers, offerSlots, ratePerSlot = 8, 8, 10
	// A segment of the shape large causes two jobs.
	largeSlotsFactor    = 4
	offerPollsPerSecond = 2 * offerWorkers
	// The workers stop without having drained the backlog if they get no job for offerQuiet.
	offerQuiet = higherJobsLag
	// offerWritersMax bounds the adds in flight.
	offerWritersMax = 1 << 14
	// lagSamples is the number of times that the backlog is read in each third of a load.
	lagSamples = 40
)

// Offer adds segments at o.AddRate for o.Pace.Duration, while workers compact and pages load at o.Pace.Rate, which may be 0. It reports
// whether the target has kept up. The workers then drain the backlog, so that the next call starts without one.
func (s *Session) Offer(ctx context.Context, o FrontendOptions) (_ result.Load, _ []result.Run, err error) {
	ctx, finish := s.untilForeign(ctx)
	defer finish(&err)
	load := result.Load{Rate: o.AddRate, Seconds: o.Pace.Duration.Seconds(), OutageSeconds: o.Outage.Seconds()}
	f, err := s.newFrontend()
	if err != nil {
		return load, nil, err
	}
	o.Queries = queriesPerPage * (1 + int(o.Pace.Rate*load.Seconds))
	visits, err := f.draw(ctx, FrontendPage, &o)
	if err != nil {
		return load, nil, err
	}
	// Work that is due already must not count against this rate.
	if _, _, err := s.offerPolls(ctx, FrontendOptions{AddRate: o.AddRate}, func() bool { return true }); err != nil {
		return load, nil, err
	}
	if !s.tally.drained(false) {
		s.Track()
	}
	if o.CPU == nil {
		o.CPU = func() float64 { return 0 }
	}
	defer s.likePyroscope()()
	lift := func() error { return nil }
	if o.Limit != nil {
		if lift, err = o.Limit(); err != nil {
			return load, nil, err
		}
	}
	cpuBefore, blocksBefore := o.CPU(), s.Added()
	if o.SurgeRate > 0 {
		load.Surge = &result.Surge{Rate: o.SurgeRate, Seconds: o.Surge.Seconds()}
		f.aftermath = &aftermath{from: time.Now().Add(o.Surge)}
	}
	var (
		running                     sync.WaitGroup
		added                       atomic.Bool
		adds, polls, pages          result.Run
		addsErr, pollsErr, pagesErr error
	)
	running.Go(func() {
		adds, addsErr = f.offerAdds(ctx, o)
		added.Store(true)
	})
	running.Go(func() {
		retry.Pause(ctx, o.Outage)
		polls, load.Failed, pollsErr = s.offerPolls(ctx, o, added.Load)
	})
	running.Go(func() {
		if o.Pace.Rate == 0 {
			return
		}
		loading := FrontendOptions{Pace: o.Pace}
		loading.Pace.Progress = nil
		// Users do not wait for each other's pages.
		loading.Pace.Callers = max(o.Pace.Callers, min(1+int(o.Pace.Rate*s.timeout.Seconds()), offerWritersMax))
		pages, pagesErr = f.measure(ctx, "live "+FrontendPage, visits, &loading)
	})
	s.watchLoad(ctx, &load, o)
	liftErr := lift()
	running.Wait()
	if err := errors.Join(liftErr, addsErr, pollsErr, pagesErr); err != nil {
		return load, nil, err
	}
	load.SegmentCPUSeconds = (o.CPU() - cpuBefore) / float64(max(1, s.Added()-blocksBefore))
	if load.Surge != nil {
		f.aftermath.report(load.Surge)
	}
	load.Judge(adds, polls, pages)
	if o.Pace.Rate == 0 {
		return load, []result.Run{adds, polls}, nil
	}
	return load, []result.Run{adds, polls, pages}, nil
}

// offerPolls runs workers until the adds have ended, and the backlog is drained or no longer shrinks.
func (s *Session) offerPolls(ctx context.Context, o FrontendOptions, added func() bool,
) (run result.Run, failedReads uint64, err error) {
	rate := max(o.AddRate, o.SurgeRate)
	if s.g.Settings().Shape == generate.Large {
		rate *= largeSlotsFactor
	}
	running := int(rate * o.JobTime.Seconds() / float64(jobBlocks[0]))
	each := CompactOptions{Slots: offerSlots + int(rate)/ratePerSlot + running/offerWorkers, Quiet: offerQuiet}
	polls := pace.Options{Callers: offerWorkers, Rate: offerPollsPerSecond}
	if o.Workers > 0 {
		each = CompactOptions{Slots: workerSlots, Quiet: offerQuiet + workerInterval}
		polls = pace.Options{Callers: o.Workers, Rate: float64(o.Workers) / workerInterval.Seconds()}
	}
	each.JobTime = o.JobTime
	w := s.newWorkers(each)
	if len(o.WorkerConns) > 0 {
		w.own = retrying(o.WorkerConns)
	}
	polls.Stop = func() bool {
		stuck := time.Since(time.Unix(0, w.lastJob.Load())) > retryTimeout+2*o.JobTime
		return added() && (w.idle() || stuck)
	}
	m, _, err := w.run(ctx, polls)
	if err == nil {
		run, err = result.NewRun(result.Run{Scenario: "live poll", Callers: polls.Callers, Blocks: s.Added()}, m)
	}
	return run, w.failedReads.Load(), err
}

// offerAdds starts enough goroutines to hold the rate while adds stay within their timeout.
func (f *frontend) offerAdds(ctx context.Context, o FrontendOptions) (result.Run, error) {
	writers := o.Pace
	writers.Rate = o.AddRate
	writers.Callers = min(1+int(max(o.AddRate, o.SurgeRate)*result.AddTimeout.Seconds()), offerWritersMax)
	writers.Grace = result.AddTimeout
	run := result.Run{Scenario: "live write", Callers: writers.Callers, Rate: o.AddRate, Blocks: f.Added()}
	add := func(ctx context.Context, caller int, _ uint64) (func() error, error) {
		began := time.Now()
		err := f.addNext(ctx, caller, func() {})
		if err != nil {
			f.aftermath.addFailed(began)
		}
		return nil, err
	}
	writers.FirstRate = o.SurgeRate
	writers.First = o.Surge
	m, err := pace.Run(ctx, writers, add)
	if err = errors.Join(err, f.Settle(ctx)); err != nil {
		return run, err
	}
	return result.NewRun(run, m)
}

// watchLoad records the backlog and the use of CPUs while a load runs.
func (s *Session) watchLoad(ctx context.Context, load *result.Load, o FrontendOptions) {
	start := time.Now()
	target := o.CPU()
	client := usage.CPUSeconds(os.Getpid())
	machine := usage.MachineCPUSeconds()
	before := s.tally.work()
	usual := higherJobsLag
	if o.Workers > 0 {
		usual += workerInterval // A job stays with its worker until the next poll.
	}
	for n := range 3 * lagSamples {
		retry.Pause(ctx, time.Until(start.Add(o.Pace.Duration*time.Duration(n+1)/(3*lagSamples))))
		s.tally.mu.Lock()
		cleared := s.tally.lag(0) <= usual+o.JobTime*5/4 && max(s.tally.lag(1), s.tally.lag(2)) <= usual
		for level := range load.Levels {
			load.Levels[level].Lag[n/lagSamples] += s.tally.lag(level).Seconds() / lagSamples
			load.Levels[level].Jobs = s.tally.done.Jobs[level] - before.Jobs[level]
		}
		s.tally.mu.Unlock()
		if since := time.Since(start) - max(o.Outage, o.Surge); since > 0 && cleared && load.ClearedSeconds == 0 {
			load.ClearedSeconds = since.Seconds()
		}
	}
	seconds := time.Since(start).Seconds()
	load.ResultRate = float64(s.tally.work().Results-before.Results) / seconds
	load.TargetCPUs = (o.CPU() - target) / seconds
	load.ClientCPUs = (usage.CPUSeconds(os.Getpid()) - client) / seconds
	load.MachineCPUs = (usage.MachineCPUSeconds() - machine) / seconds
	load.UsableCPUs = float64(runtime.GOMAXPROCS(0))
}
