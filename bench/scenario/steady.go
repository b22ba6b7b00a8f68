package scenario

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/internal/check"
	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/internal/retry"
)

// AddsPerQuery is the number of adds for each query in a steady load.
const AddsPerQuery = 4

var errUntracked = errors.New("the session does not track its blocks: call Track before adding the first block")

// SmallQueries queries one service of one tenant in the workload's last hour, cycling through all tenants. It checks only the total
// size of the returned datasets. So, unlike Ask, it works during and after compaction.
func (s *Session) SmallQueries(ctx context.Context, o pace.Options) (*pace.Measurement, error) {
	if s.tally == nil {
		return nil, errUntracked
	}
	m, err := pace.Run(ctx, o, s.smallQuery)
	return m, errors.Join(err, ctx.Err())
}

func (s *Session) smallQuery(ctx context.Context, caller int, n uint64) (func() error, error) {
	tenants := s.g.Tenants()
	services := s.g.ServicesOf(int(n % uint64(len(tenants))))
	tenant, service := tenants[n%uint64(len(tenants))], services[n/uint64(len(tenants))%uint64(len(services))]
	query := check.ServiceQuery([]string{tenant}, s.tally.from, s.tally.to, service)
	key := sizeKey{serviceKey{tenant: tenant}, service}
	if !s.g.Settings().Shape.Indexed() {
		query.Service, query.Labels = "", []string{generate.LabelUnsymbolized}
		query.Matchers = []check.Matcher{{Name: generate.LabelService, Value: service}}
		key = sizeKey{serviceKey: serviceKey{tenant, service}}
	}
	least := s.tally.bounds(key).least
	_, begun := s.ledger.bounds()
	query.To = min(query.To, s.newest(begun))
	limited, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	response, err := s.queries(caller).QueryMetadata(limited, query.Request())
	if err != nil {
		return nil, err
	}
	return func() error {
		sum := uint64(0)
		for _, block := range response.GetBlocks() {
			for _, d := range block.GetDatasets() {
				sum += d.GetSize()
			}
		}
		if most := s.tally.bounds(sizeKey{serviceKey: key.serviceKey}).most; sum < least || sum > most {
			return fmt.Errorf("service %s of %s: the datasets total %d bytes, want %d to %d", service, tenant, sum, least, most)
		}
		return nil
	}, nil
}

// SteadyOptions describe a steady mixed load.
type SteadyOptions struct {
	// Callers is the number of clients that add and query. Workers is the number of compaction workers, and Slots is the number of
	// jobs that each worker holds at a time.
	Callers, Workers, Slots int
	// Rate, if not 0, limits the segments that are added in a second.
	Rate float64
	// Open makes the callers keep to Rate whatever the backlog, as segment-writers do.
	Open bool
	// PollInterval, if not 0, is the time between two polls of a worker.
	PollInterval time.Duration
	// The load runs for Warmup before it is measured for Duration.
	Warmup, Duration time.Duration
	// Started and Ended are called at the start and the end of the measured time.
	Started, Ended func()
	// Prepare, if set, is called while the load runs, before the warm-up.
	Prepare func() error
}

// SteadyResult is what a steady load achieved.
type SteadyResult struct {
	// Calls measures adds and queries, and Polls measures the workers' polls. Both include the warm-up.
	Calls, Polls *pace.Measurement
	// The remaining fields cover only the measured time.
	Seconds float64
	Added   uint64
	Work
}

// Rate is the number of segments per second that were both added and compacted.
func (r SteadyResult) Rate() float64 { return float64(min(r.Added, r.Segments)) / r.Seconds }

// Steady runs adds, queries and compaction workers together, at the highest rate at which the compaction backlog does not grow. It
// finds that rate by backpressure. Callers run as fast as they can, but pause in two cases: while there are enough uncompacted
// segments to give each worker a job, and while a job above level 0 is overdue.
func (s *Session) Steady(ctx context.Context, o SteadyOptions) (_ SteadyResult, err error) {
	ctx, finish := s.untilForeign(ctx)
	defer finish(&err)
	if s.tally == nil {
		return SteadyResult{}, errUntracked
	}
	defer s.likePyroscope()()
	var (
		r                      SteadyResult
		added                  atomic.Uint64
		callersEnd, workersEnd atomic.Bool
		callers, workers       sync.WaitGroup
		callersErr, workersErr error
		write                  = s.writer(o.Callers, s.add, func(uint32) { added.Add(1) })
	)
	workers.Go(func() {
		polls := pace.Options{Callers: o.Workers, Stop: workersEnd.Load, Pause: retryPause}
		if o.PollInterval > 0 {
			polls.Rate = float64(o.Workers) / o.PollInterval.Seconds()
		}
		r.Polls, _, workersErr = s.Compact(ctx, CompactOptions{Slots: o.Slots}, polls)
	})
	callers.Go(func() {
		options := pace.Options{Callers: o.Callers, Rate: o.Rate * (AddsPerQuery + 1) / AddsPerQuery, Stop: callersEnd.Load, Pause: retryPause}
		r.Calls, callersErr = pace.Run(ctx, options, func(ctx context.Context, caller int, n uint64) (func() error, error) {
			if n%(AddsPerQuery+1) == AddsPerQuery {
				return s.smallQuery(ctx, caller, n/(AddsPerQuery+1))
			}
			if o.Open {
				return nil, s.addNext(ctx, caller, func() { added.Add(1) })
			}
			limited, cancel := context.WithTimeout(ctx, retryTimeout)
			defer cancel()
			if err := s.tally.awaitRoom(limited, o.Workers); err != nil {
				return nil, fmt.Errorf("the compaction backlog does not shrink: %w", err)
			}
			return write(ctx, caller, n)
		})
	})
	var unprepared error
	if o.Prepare != nil {
		unprepared = o.Prepare()
	}
	retry.Pause(ctx, o.Warmup)
	o.Started()
	start, addedBefore, before := time.Now(), added.Load(), s.tally.work()
	retry.Pause(ctx, o.Duration)
	r.Seconds, r.Added, r.Work = time.Since(start).Seconds(), added.Load()-addedBefore, s.tally.work()
	o.Ended()
	r.Segments -= before.Segments
	r.Results -= before.Results
	for level := range r.Jobs {
		r.Jobs[level] -= before.Jobs[level]
	}
	// The workers stop last, because callers may be waiting for them.
	callersEnd.Store(true)
	callers.Wait()
	workersEnd.Store(true)
	workers.Wait()
	if err := errors.Join(unprepared, callersErr, workersErr, ctx.Err()); err != nil {
		return r, err
	}
	return r, s.Settle(ctx)
}
