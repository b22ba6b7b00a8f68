package scenario

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/internal/retry"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// The kinds of calls that query-frontends make.
const (
	FrontendService = "service-1h"
	FrontendLabels  = "services-24h"
	FrontendIndex   = "index-24h"
	FrontendTenant  = "get-tenant"
	FrontendPage    = "page-load"
	FrontendWeek    = "service-7d"
	// FrontendFirst waits until the target responds, and then sends the first 100 queries of the kind FrontendService.
	FrontendFirst = "first-100"
	// pastPrefix turns a kind whose queries end now into one whose queries lie at random times of the last week.
	pastPrefix = "past-"
	// oldPrefix turns a query of one service into the request that Pyroscope 2.2 to 2.4 send for it.
	oldPrefix = "old-"
)

// FrontendKinds returns the kinds that are measured by default. FrontendFirst is not among them, because it needs a server that has
// just started.
func FrontendKinds() []string {
	return []string{
		FrontendService, FrontendLabels, FrontendIndex, FrontendTenant, FrontendPage,
		pastPrefix + FrontendService, pastPrefix + FrontendLabels, pastPrefix + FrontendIndex, FrontendWeek,
		oldPrefix + FrontendService, oldPrefix + FrontendWeek,
	}
}

// FrontendOptions configure Session.Frontend.
type FrontendOptions struct {
	Kinds []string
	// Queries is the number of queries that are drawn for each kind. A page load, a week or a past query counts as five.
	Queries int
	// Repetition selects the random queries. All targets get the same queries in the same repetition.
	Repetition int
	// Pace applies to each kind. Without a Duration, each query is sent once.
	Pace pace.Options
	// AddRate is the number of segments that are added per second while compaction workers run. 0 means no adds and no workers.
	AddRate float64
	// PollInterval, if set, makes four workers poll at this interval, as Pyroscope's do. Otherwise two poll continuously.
	PollInterval time.Duration
	// Outage is how long the workers stay away at the start of Session.Offer.
	Outage time.Duration
	// SurgeRate, if not 0, replaces AddRate for the first Surge of Session.Offer.
	SurgeRate float64
	Surge     time.Duration
	// JobTime is how long a job of segments takes on average in Session.Offer.
	JobTime time.Duration
	// Workers, if not 0, gives Session.Offer this many workers with four slots that poll every 5 s, as Pyroscope's do.
	Workers int
	// WorkerConns, if set, are the workers' connections in Session.Offer. On shared ones, adds wait behind large reports.
	WorkerConns []grpc.ClientConnInterface
	// Limit is optional, and restricts the target while Session.Offer adds segments.
	Limit func() (lift func() error, err error)
	// CPU is optional, and returns the CPU seconds that the target has used so far.
	CPU func() float64
	// Prepared is optional, and is called once the expected responses are calculated, before the first call.
	Prepared func()
	// Restart is optional, and is called before the kind FrontendFirst waits for the target.
	Restart func() error
}

const (
	firstQueries, queriesPerPage        = 100, 5
	liveWriters, liveWorkers, liveSlots = 8, 2, 4
	// Workers that poll at an interval need enough slots for all jobs of that time. They run on a network with delay,
	// where the same rate of adds needs more writers.
	pacedWriters, pacedWorkers, pacedSlots = 63, 4, 16
	// startTimeout is how long FrontendFirst waits for the target, and startPause is the pause between its attempts.
	startTimeout, startPause = 5 * time.Minute, 10 * time.Millisecond
)

// Frontend sends what query-frontends send to a deployment, one kind after another, and checks each response. It returns a run for each
// kind, and for the adds and polls. After an error it also returns the runs so far.
func (s *Session) Frontend(ctx context.Context, o FrontendOptions) (runs []result.Run, err error) {
	ctx, finish := s.untilForeign(ctx)
	defer finish(&err)
	f, err := s.newFrontend()
	if err != nil {
		return nil, err
	}
	// Calculate the expected responses first. Doing so between queries would add the server's idle CPU time to the cost of the queries.
	visits := make([][]visit, len(o.Kinds))
	for k, kind := range o.Kinds {
		if visits[k], err = f.draw(ctx, kind, &o); err != nil {
			return nil, err
		}
	}
	if o.Prepared != nil {
		o.Prepared()
	}
	prefix := ""
	if o.AddRate > 0 {
		prefix = "live "
		stop := s.addAndCompact(ctx, o.AddRate, o.PollInterval)
		defer func() {
			background, failed := stop()
			runs, err = append(runs, background...), errors.Join(err, failed)
		}()
	}
	for k, kind := range o.Kinds {
		if kind == FrontendFirst {
			if err := s.awaitStart(ctx, o.Restart); err != nil {
				return runs, err
			}
		}
		run, err := f.measure(ctx, prefix+kind, visits[k], &o)
		if err != nil {
			return runs, err
		}
		runs = append(runs, run)
	}
	return runs, nil
}

type frontend struct {
	*Session
	aftermath *aftermath
}

func (s *Session) newFrontend() (*frontend, error) {
	if shape := s.g.Settings().Shape; !shape.Deployment() {
		return nil, fmt.Errorf("the workload has the shape %s: want %s, %s or %s", shape, generate.Dense, generate.Sparse, generate.Large)
	}
	if s.Added() < s.g.Settings().Blocks {
		return nil, fmt.Errorf("the target has only %d of the workload's %d blocks: load the others first", s.Added(), s.g.Settings().Blocks)
	}
	if s.young == nil {
		s.young = newYoungSizes(s.g, s.Added())
	}
	return &frontend{Session: s}, nil
}

// visit is the work whose latency is measured: a single call, or a page load. Its stages run in order, and the calls of a stage run
// concurrently.
type visit [][]frontendCall

// draw returns random visits of a kind, spread evenly over all tenants and services.
func (f *frontend) draw(ctx context.Context, kind string, o *FrontendOptions) ([]visit, error) {
	count, number := o.Queries, slices.Index(append(FrontendKinds(), FrontendFirst), kind)
	base, past := strings.CutPrefix(kind, pastPrefix)
	switch {
	case number < 0 || count < 1:
		return nil, fmt.Errorf("cannot draw %d queries of the kind %q", count, kind)
	case kind == FrontendFirst:
		count = firstQueries
	case kind == FrontendPage, strings.HasSuffix(kind, FrontendWeek), past:
		count = max(1, count/queriesPerPage)
	}
	// Each kind and repetition has its own queries, with and without adds, so that no measurement finds the caches warmed by an earlier one.
	stream := uint64(o.Repetition)<<8 | uint64(number)<<1
	if o.AddRate > 0 {
		stream++
	}
	random, visits := rand.New(rand.NewPCG(f.g.Settings().Seed, stream)), make([]visit, count)
	timeRangeOf := f.untilNow
	if past {
		timeRangeOf = func(length int64) timeRange { return f.drawPast(random, length) }
	}
	for n := 0; n < count && ctx.Err() == nil; n++ {
		tenant := random.IntN(len(f.g.Tenants()))
		service := random.IntN(len(f.g.ServicesOf(tenant)))
		switch base {
		case FrontendService, FrontendFirst:
			visits[n] = visit{{f.serviceQuery(tenant, service, timeRangeOf(hour))}}
		case FrontendWeek:
			visits[n] = visit{{f.serviceQuery(tenant, service, timeRangeOf(7*24*hour))}}
		case oldPrefix + FrontendService:
			visits[n] = visit{{f.oldServiceQuery(tenant, service, timeRangeOf(hour))}}
		case oldPrefix + FrontendWeek:
			visits[n] = visit{{f.oldServiceQuery(tenant, service, timeRangeOf(7*24*hour))}}
		case FrontendLabels:
			visits[n] = visit{{f.labelsQuery(tenant, timeRangeOf(24*hour))}}
		case FrontendIndex:
			visits[n] = visit{{f.indexQuery(tenant, timeRangeOf(24*hour))}}
		case FrontendTenant:
			visits[n] = visit{{f.getTenant(tenant)}}
		case FrontendPage:
			visits[n] = f.page(tenant, service)
		}
	}
	return visits, ctx.Err()
}

// page returns the calls of a page that shows the last 30 minutes. GetTenant and the list of services come first. A burst of 20 panels
// follows: ten services, eight more views of the first service, and two views of the whole tenant. Views differ only in matchers that
// a query-frontend drops, so their queries are identical.
func (f *frontend) page(tenant, service int) visit {
	r := f.untilNow(hour / 2)
	var panels []frontendCall
	for n := range 10 {
		panels = append(panels, f.serviceQuery(tenant, (service+n)%len(f.g.ServicesOf(tenant)), r))
	}
	panels = slices.Concat(panels, slices.Repeat(panels[:1], 8), slices.Repeat([]frontendCall{f.indexQuery(tenant, r)}, 2))
	return visit{{f.getTenant(tenant)}, {f.labelsQuery(tenant, r)}, panels}
}

// timeRange is the time range of a query, in Unix milliseconds. It lies either within the fully compacted history, or includes all
// newer data. A range that covered only a part of the newer data would have no fixed response, because compaction merges that data.
type timeRange struct {
	from, to int64
	// recent marks a range that ends at the time of the query.
	recent bool
}

func (f *frontend) untilNow(length int64) timeRange {
	_, historyEnd := f.g.History()
	now := f.g.Settings().End
	return timeRange{from: min(now-length, historyEnd), to: now, recent: true}
}

// drawPast returns a random time range in the last seven days, which is as far as a query-frontend looks back by default.
func (f *frontend) drawPast(random *rand.Rand, length int64) timeRange {
	_, historyEnd := f.g.History()
	earliest := max(f.g.Begin(), f.g.Settings().End-7*24*hour)
	to := historyEnd - 1 - random.Int64N(max(1, historyEnd-earliest-length))
	return timeRange{from: to - length, to: to}
}

func (f *frontend) measure(ctx context.Context, name string, visits []visit, o *FrontendOptions) (result.Run, error) {
	paced, cpu := o.Pace, o.CPU
	if paced.Duration == 0 || name == FrontendFirst {
		paced.Duration, paced.Calls = 0, uint64(len(visits))
	}
	if cpu == nil {
		cpu = func() float64 { return 0 }
	}
	var items atomic.Uint64
	run, before := result.Run{Scenario: name, Callers: paced.Callers, Rate: paced.Rate, Blocks: f.Added()}, cpu()
	m, err := pace.Run(ctx, paced, func(ctx context.Context, caller int, n uint64) (func() error, error) {
		began := time.Now()
		check, err := f.visit(ctx, caller, visits[n%uint64(len(visits))], &items)
		if err != nil {
			f.aftermath.pageFailed(began)
		}
		return check, err
	})
	if err := errors.Join(err, ctx.Err()); err != nil {
		return run, err
	}
	if answered := float64(m.Answered()); answered > 0 {
		run.ItemsPerAnswer, run.CPUSecondsPerAnswer = float64(items.Load())/answered, (cpu()-before)/answered
	}
	return result.NewRun(run, m)
}

// visit makes all calls of a visit through one connection, as a query-frontend does. The returned function checks the responses.
func (f *frontend) visit(ctx context.Context, caller int, v visit, items *atomic.Uint64) (func() error, error) {
	limited, cancel := context.WithTimeout(ctx, f.timeout)
	defer cancel()
	conn, sure := f.conns[caller%len(f.conns)], f.Added()
	var checks []responseCheck
	for _, stage := range v {
		made, errs := make([]responseCheck, len(stage)), make([]error, len(stage))
		var calls sync.WaitGroup
		for k := 1; k < len(stage); k++ {
			calls.Go(func() { made[k], errs[k] = stage[k](limited, conn, sure) })
		}
		made[0], errs[0] = stage[0](limited, conn, sure)
		calls.Wait()
		if err := cmp.Or(errs...); err != nil {
			return nil, err
		}
		checks = append(checks, made...)
	}
	_, begun := f.ledger.bounds()
	return func() error {
		for _, check := range checks {
			count, err := check(begun)
			items.Add(uint64(count))
			if err != nil {
				return err
			}
		}
		return nil
	}, nil
}

// awaitStart waits until the target serves reads. It asks for a tenant without data, so that no cache is filled.
func (s *Session) awaitStart(ctx context.Context, restart func() error) error {
	if restart != nil {
		if err := restart(); err != nil {
			return err
		}
	}
	limited, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	for {
		_, err := metastorev1.NewTenantServiceClient(s.conns[0]).GetTenant(limited, &metastorev1.GetTenantRequest{TenantId: "no-data"})
		if err == nil {
			return nil
		}
		if !retry.Pause(limited, startPause) {
			return fmt.Errorf("no successful response within %s: %w", startTimeout, err)
		}
	}
}

// addAndCompact adds segments at a fixed rate and runs compaction workers, until the returned function is called. That function
// returns a run for the adds and one for the polls. The items of a poll are the jobs that it completed.
func (s *Session) addAndCompact(ctx context.Context, rate float64, interval time.Duration) (stop func() ([]result.Run, error)) {
	var (
		stopped           atomic.Bool
		running           sync.WaitGroup
		adds, polls       *pace.Measurement
		addsErr, pollsErr error
		done              Compacted
		blocks            = s.Added()
	)
	s.dates.on.Store(true)
	writers := pace.Options{Callers: liveWriters, Rate: rate, Stop: stopped.Load}
	slots, workers := liveSlots, pace.Options{Callers: liveWorkers, Stop: stopped.Load, Pause: retryPause}
	if interval > 0 {
		writers.Callers = pacedWriters
		slots = pacedSlots
		workers.Callers = pacedWorkers
		workers.Rate = pacedWorkers / interval.Seconds()
	}
	running.Go(func() { adds, addsErr = s.Write(ctx, writers) })
	running.Go(func() { polls, done, pollsErr = s.Compact(ctx, CompactOptions{Slots: slots}, workers) })
	return func() ([]result.Run, error) {
		stopped.Store(true)
		running.Wait()
		if err := errors.Join(addsErr, pollsErr); err != nil {
			return nil, err
		}
		jobs := float64(done.Jobs) / float64(max(1, polls.Answered()))
		write, addsErr := result.NewRun(result.Run{Scenario: "live write", Callers: writers.Callers, Rate: rate, Blocks: blocks}, adds)
		poll, pollsErr := result.NewRun(result.Run{Scenario: "live poll", Callers: workers.Callers, Blocks: blocks, ItemsPerAnswer: jobs}, polls)
		return []result.Run{write, poll}, errors.Join(addsErr, pollsErr)
	}
}
