package flamegraphs

import (
	"context"
	"flag"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skerrydb/skerry/bench/usage"
	"github.com/skerrydb/skerry/internal/retry"
)

// This file sets up the rehearsal of a production deployment, and judges its outcome. Its incidents are in
// incidents_test.go.

var (
	earlierSkerry   = flag.String("earlier", "", "path of the binary of an earlier Skerry, which some benchmarks add as a side")
	rehearsalLength = flag.Duration("rehearsal", 15*time.Minute, "length of a rehearsal's load; its phases scale with it")
	workerMiB       = flag.Float64("worker-mib", 2048, "memory above which the rehearsal kills a worker, in MiB")
	budgetMiB       = flag.Int("budget-mib", 0, "job-byte-capacity of the workers on Skerry's side, in MiB; it needs Pyroscope 2.5")
)

const (
	// Pyroscope's chart has three segment-writers and three voters. A worker has a slot for each core of its machine.
	replicas    = 3
	workerSlots = 16

	// Skerry does not limit a new tenant for a minute, and distributors then have to load the rules. This time does not
	// scale with the length of the rehearsal.
	placementTime = 100 * time.Second
	// A segment whose add failed is a dead letter, which queries miss until the metastore has recovered it.
	deadLetterTime = time.Minute
)

// The rehearsal measures these flame graphs.
const (
	lightGraph = "GETs per flame graph: light service, 5 min"
	heavyGraph = "GETs per flame graph: heavy service, 1 min"
	wholeGraph = "GETs per flame graph: tenant, whole run, at the end"

	beforeOutage = ", before the outage"
	afterwards   = ", afterwards"
)

// rehearsal is an installation whose components run as in Pyroscope's chart. Its field writer is the distributor.
type rehearsal struct {
	*installation
	segmentWriters []*pyroscope
	// cutOffWriter is another distributor and segment-writer, whose adds end in the field front.
	cutOffWriter  *pyroscope
	prometheus    *receiver
	outageStarted atomic.Bool
	failedQueries atomic.Int64
	lateMu        sync.Mutex
	lateIDs       []string

	// Each of the other fields is written by one goroutine, and read after that has ended.
	queries, kills                int
	peakMiB                       float64
	steadyPUTs, allPUTs           float64
	segmentKiB                    float64
	caughtUp                      bool
	catchUpTime, punctualTime     time.Duration
	backlog, backlogLeft          int
	exact, bounded, wrong, unread int
	returned                      time.Time
	lateSamples                   []ruleSample
	// answers has no entry for a tenant with a failed push.
	answers map[string]answers
}

// BenchmarkRehearsal takes a whole Pyroscope through the incidents of an ordinary week, with each metastore.
func BenchmarkRehearsal(b *testing.B) {
	if *rehearsalLength < 4*time.Minute {
		b.Fatalf("-rehearsal is %s: want at least 4m", *rehearsalLength)
	}
	for _, d := range []deployment{
		{name: "one", tenants: 1, services: 14, heavyTenant: tenantName(0), heapStacks: 400},
		{name: "many", tenants: 50, services: 3, heavyTenant: "heavy"},
	} {
		b.Run(d.name, d.rehearse)
	}
}

func (d deployment) rehearse(b *testing.B) {
	original := d.startRehearsal(b, "pyroscope", "")
	current := d.startRehearsal(b, "skerry", *skerry)
	all, names := []*rehearsal{original, current}, "pyroscope, skerry"
	if *earlierSkerry != "" {
		all, names = append(all, d.startRehearsal(b, "earlier", *earlierSkerry)), names+", earlier"
	}

	start := time.Now()
	ctx, stop := context.WithDeadline(b.Context(), start.Add(*rehearsalLength))
	defer stop()
	var running sync.WaitGroup
	for _, r := range all {
		r.start, r.end = start, start.Add(*rehearsalLength)
		r.send(ctx, &running, 0)
		running.Go(func() { r.sendLateAndRetried(ctx) })
		running.Go(func() { r.keepQuerying(ctx) })
		running.Go(func() { r.disturbWritePath(ctx) })
		running.Go(func() { r.disturbWorker(ctx) })
	}
	watchMachine(ctx, start)
	running.Wait()

	var figures table
	for _, r := range all {
		r.verifyTotals()
		r.collectAllAnswers()
		r.report(&figures)
		r.reportAnswers(&figures, original)
	}
	figures.print(names)
	current.judge(original)
}

// startRehearsal starts a side with the given binary of Skerry, or else with Pyroscope's metastore.
func (d deployment) startRehearsal(b *testing.B, name, executable string) *rehearsal {
	s := newSide(b, name, *latency)
	s.flags = nil // Pyroscope's own timeouts and limits apply.
	if executable == "" {
		s.startMetastore(replicas)
	} else {
		s.startSkerry(executable, replicas)
		for _, address := range s.cluster.Addresses() {
			s.conns = append(s.conns, s.connect(address))
		}
	}
	r := &rehearsal{installation: d.newInstallation(s)}

	r.writer = r.startPyroscope("distributor")
	for i := range replicas {
		r.segmentWriters = append(r.segmentWriters, r.startPyroscope("segment-writer",
			fmt.Sprint("-segment-writer.lifecycler.ID=writer-", i), "-memberlist.join="+r.writer.gossip))
	}

	r.front = startFront(b, nil)
	r.cutOffWriter = r.startPyroscope("distributor,segment-writer", "-metastore.address="+r.front.address)

	// In production, jobs and queries have machines of their own, so here they must not take the CPU from pushes.
	var exporter []string
	r.prometheus, exporter = startReceiver(b)
	flags := append(exporter, fmt.Sprint("-compaction-worker.job-concurrency=", workerSlots))
	if *budgetMiB > 0 && executable != "" {
		flags = append(flags, fmt.Sprint("-compaction-worker.job-byte-capacity=", *budgetMiB<<20))
	}
	r.worker = r.newPyroscope("compaction-worker", flags...)
	r.worker.lowerPriority()
	reader := r.newReader()
	reader.lowerPriority()
	r.startReader(reader)

	ctx, cancel := context.WithTimeout(b.Context(), 5*time.Minute)
	defer cancel()
	for _, writer := range r.segmentWriters {
		check(b, writer.AwaitReady(ctx))
	}
	check(b, r.cutOffWriter.AwaitReady(ctx))
	await(b, "Pyroscope", func() bool { return r.push(firstTenant, []service{tiny}, time.Now(), time.Second) == nil })
	fmt.Printf("%s: %s is ready\n", time.Now().Format(time.TimeOnly), name)
	return r
}

// watchMachine prints the use of the CPUs, because a saturated machine fails pushes on every side.
func watchMachine(ctx context.Context, start time.Time) {
	const interval = 30 * time.Second
	before := usage.MachineCPUSeconds()
	for retry.Pause(ctx, interval) {
		now := usage.MachineCPUSeconds()
		fmt.Printf("%4.0f s  the machine uses %.2f of %d cores\n",
			time.Since(start).Seconds(), (now-before)/interval.Seconds(), runtime.NumCPU())
		before = now
	}
}

// keepQuerying asks often enough to meet each incident. Few queries are for the heavy service, which takes much CPU time.
func (r *rehearsal) keepQuerying(ctx context.Context) {
	r.waitUntil(ctx, 0)
	for ; retry.Pause(ctx, 3*time.Second); r.queries++ {
		name := lightGraph
		tenant := tenantName(r.queries % r.tenants)
		selected := service{name: serviceName(r.queries % r.services)}
		span := 5 * time.Minute
		if r.queries%8 == 0 {
			name = heavyGraph
			tenant = r.heavyTenant
			selected = heavy
			span = time.Minute
		}
		if r.outageStarted.Load() {
			name += afterwards
		} else {
			name += beforeOutage
		}
		gets := r.reads.gets.Load()
		if _, err := r.tryToAsk(tenant, selected.flameGraph(profileTypes[0]), time.Now().Add(-span), time.Now()); err != nil {
			r.countFailure(&r.failedQueries, err)
			continue
		}
		r.samples[name] = append(r.samples[name], float64(r.reads.gets.Load()-gets))
	}
}

func (r *rehearsal) verifyTotals() {
	ctx, cancel := context.WithTimeout(r.b.Context(), deadLetterTime)
	defer cancel()
	for _, a := range r.accounts {
		total, gets, err := r.awaitTotal(ctx, a)
		if err != nil {
			r.unread++
			r.progress("cannot read a total of %s: %v", a.tenant, err)
			continue
		}
		r.samples[wholeGraph] = append(r.samples[wholeGraph], float64(gets))
		if err := a.verify(total); err != nil {
			r.wrong++
			r.progress("%v", err)
		} else if a.sent.Load() == a.acknowledged.Load() {
			r.exact++
		} else {
			r.bounded++
		}
	}
	r.progress("the totals are checked")
}

// awaitTotal repeats its query while acknowledged profiles are missing, until the context ends.
func (r *rehearsal) awaitTotal(ctx context.Context, a *account) (total, gets int64, err error) {
	for {
		before := r.reads.gets.Load()
		total, err = r.total(a)
		complete := err == nil && total >= a.acknowledged.Load()
		if complete || !retry.Pause(ctx, 2*time.Second) {
			return total, r.reads.gets.Load() - before, err
		}
	}
}

func (r *rehearsal) collectAllAnswers() {
	r.answers = map[string]answers{}
	for _, a := range r.accounts {
		failed := func(other *account) bool {
			return other.tenant == a.tenant && other.sent.Load() != other.acknowledged.Load()
		}
		if a.kind > 0 || slices.ContainsFunc(r.accounts, failed) {
			continue
		}
		found, err := r.collectAnswers(a.tenant)
		if err != nil {
			r.b.Errorf("%s: %v", r.side.name, err)
			continue
		}
		r.answers[a.tenant] = found
	}
}

// ruleLosses explains the rejected samples. The backlog's last jobs have segments that were not yet overdue.
func (r *rehearsal) ruleLosses() losses {
	return r.prometheus.losses(r.lateSamples, r.returned, r.returned.Add(r.catchUpTime+overdueAge))
}

func (r *rehearsal) reportAnswers(t *table, original *rehearsal) {
	equal, differences := r.compareAnswers(original)
	t.add("answers: equal to those with Pyroscope's metastore", float64(equal))
	t.add("answers: different", float64(len(differences)))
	t.add("late pushes, and as many retried ones", float64(len(r.lateSamples)))
	lost := r.ruleLosses()
	percent := func(sum int64) float64 { return 100 * float64(sum) / float64(r.ruleSum()) }
	t.add("% of the rule's sum rejected: late segments alone", percent(lost.late))
	t.add("% of the rule's sum rejected: late segments with punctual ones", percent(lost.backdated))
	t.add("% of the rule's sum rejected: jobs overtaken in the backlog", percent(lost.backlog))
	t.add("% of the rule's sum rejected: jobs overtaken at other times", percent(lost.overtaken))
}

func (r *rehearsal) ruleSum() (sum int64) {
	for _, a := range r.accounts {
		if a.kind == 0 {
			sum += a.acknowledged.Load()
		}
	}
	return sum
}

func (r *rehearsal) report(t *table) {
	t.add("totals: exact", float64(r.exact))
	t.add("totals: between acknowledged and sent, after failed pushes", float64(r.bounded))
	t.add("totals: wrong", float64(r.wrong))
	t.add("totals: unreadable", float64(r.unread))
	t.add("pushes", float64(r.pushes.Load()))
	t.add("failed pushes", float64(r.failedPushes.Load()))
	t.add("queries", float64(r.queries))
	t.add("failed queries", float64(r.failedQueries.Load()))
	t.add("worker: kills", float64(r.kills))
	t.add("worker: peak MiB", r.peakMiB)
	t.add("overdue segments when the worker returns", float64(r.backlog))
	t.add("overdue segments that it did not catch up with", float64(r.backlogLeft))
	if r.caughtUp {
		t.add("seconds to catch up", r.catchUpTime.Seconds())
		t.add("seconds to catch up, not counting late segments", r.punctualTime.Seconds())
	} else {
		t.add("seconds to catch up", math.Inf(1))
		t.add("seconds to catch up, not counting late segments", math.Inf(1))
	}
	t.add("KiB of segments per second, before the incidents", r.segmentKiB)
	t.add("PUTs per second, before the incidents", r.steadyPUTs)
	t.add("PUTs per second, with the incidents", r.allPUTs)
	for _, name := range []string{
		lightGraph + beforeOutage, lightGraph + afterwards, heavyGraph + beforeOutage, heavyGraph + afterwards, wholeGraph,
	} {
		t.add(name, mean(r.samples[name]))
	}
}

// judge fails the benchmark if the side is worse than a user of Pyroscope's metastore may expect.
func (r *rehearsal) judge(original *rehearsal) {
	if r.wrong+r.unread > 0 {
		r.b.Errorf("%s: %d totals are wrong, and %d are unreadable", r.side.name, r.wrong, r.unread)
	}
	equal, differences := r.compareAnswers(original)
	for _, difference := range differences {
		r.b.Errorf("%s: %s", r.side.name, difference)
	}
	if equal == 0 {
		r.b.Errorf("%s: no answer is known to be equal; if pushes failed, repeat this on an idle machine", r.side.name)
	}
	if err := r.ruleLosses().verify(original.ruleLosses(), r.ruleSum()); err != nil {
		r.b.Errorf("%s: %v", r.side.name, err)
	}
	if failed := r.failedPushes.Load(); failed > 0 {
		r.b.Errorf("%s: %d pushes failed", r.side.name, failed)
	}
	if r.kills > original.kills {
		r.b.Errorf("%s: the worker was killed %d times, and %d with Pyroscope's metastore", r.side.name, r.kills, original.kills)
	}
	if !r.caughtUp {
		r.b.Errorf("%s: the worker did not catch up", r.side.name)
	}
}
