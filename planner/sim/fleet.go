package sim

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/harness/testworker"
	"github.com/skerrydb/skerry/planner"
	"github.com/skerrydb/skerry/planner/schedule"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
)

// Planner decides a poll. It is schedule.Poll, or a test's replacement for it.
type Planner func(schedule.View, schedule.Config, planner.Time, ...schedule.Request) (schedule.Decision, error)

// Options describe a run.
type Options struct {
	// Seed also selects the optional settings that are added to Config; see fleet.configure.
	Seed uint64
	// Steps is the number of random events before the recovery phase.
	Steps  int
	Config schedule.Config
	Poll   Planner
	// Trust disables the precondition checks; see Tables.Trust.
	Trust bool
}

// Run simulates a fleet of workers through a period of failures and a recovery. It returns the first violation of an invariant.
func Run(o Options) error {
	f := newFleet(o)
	for step := range o.Steps {
		if err := f.step(); err != nil {
			return fmt.Errorf("seed %d, step %d: %w", o.Seed, step, err)
		}
	}
	if err := f.recover(); err != nil {
		return fmt.Errorf("seed %d, recovery: %w", o.Seed, err)
	}
	return nil
}

type fleet struct {
	Options
	random  *rand.Rand
	tables  *Tables
	clock   planner.Time
	numbers uint64
	workers []*worker
	release release
	// late holds the decisions of deposed or slow leaders that have not been applied yet.
	late []schedule.Decision
	// old holds past requests, which may be delivered again.
	old     []schedule.Request
	blocks  []added
	witness *witness
	leader
	// changed is set if the tables changed in this step.
	changed bool
}

type added struct {
	id, tenant   string
	shard, level uint32
}

// release is the simulated version of the workers' software, which determines how they handle jobs.
type release uint8

const (
	healthy  release = iota
	silent           // drops every job
	nonsense         // reports results that are refused
	empty            // reports success without blocks
	releases
)

const start = planner.Time(1_767_225_600_000_000_000) // 2026-01-01

func newFleet(o Options) *fleet {
	f := &fleet{Options: o, random: rand.New(rand.NewPCG(o.Seed, 1)), clock: start, tables: NewTables(o.Config.Compaction.Levels)}
	f.tables.Trust, f.tables.Now = o.Trust, start
	f.witness = newWitness(f)
	f.configure()
	for range 2 + f.random.IntN(3) {
		f.workers = append(f.workers, &worker{capacity: 1 + f.random.IntN(4), jobs: testworker.Jobs[planner.Time]{}})
	}
	return f
}

// chance returns true with probability 1/n.
func (f *fleet) chance(n int) bool { return f.random.IntN(n) == 0 }

func (f *fleet) between(low, high time.Duration) time.Duration {
	return low + time.Duration(f.random.Int64N(int64(high-low)))
}

func (f *fleet) step() error {
	f.changed = false
	if err := f.event(); err != nil || !f.changed {
		return err
	}
	return f.witness.state()
}

// event simulates one random event.
func (f *fleet) event() error {
	if f.chance(12) {
		f.disturb()
		return nil
	}
	switch n := f.random.IntN(100); {
	case n < 30:
		f.add(1 + f.random.IntN(6))
	case n < 75:
		return f.poll(f.workers[f.random.IntN(len(f.workers))], f.fate())
	case n < 87:
		f.clock = f.clock.Add(f.between(0, 20*time.Second))
	case n < 90:
		f.clock = f.clock.Add(f.between(-time.Minute, 20*time.Minute))
	case n < 91:
		f.clock = f.clock.Add(f.between(0, 8*time.Hour))
	case n < 93:
		clear(f.workers[f.random.IntN(len(f.workers))].jobs) // the worker crashes and loses its jobs
	case n < 95:
		shard := uint32(1 + f.random.IntN(3))
		f.tables.Full[shard] = !f.tables.Full[shard]
	case n < 97:
		f.release = release(f.random.IntN(int(releases)))
	case n < 98:
		if len(f.old) > 0 {
			return f.decide(f.old[f.random.IntN(len(f.old))], lost, nil)
		}
	default:
		if len(f.late) > 0 {
			late := f.late[0]
			f.late = f.late[1:]
			return f.apply(late, true)
		}
	}
	return nil
}

// add adds n blocks. Some of them are repeats of earlier adds.
func (f *fleet) add(n int) {
	f.tables.Now, f.changed = max(f.tables.Now, f.clock), true
	for range n {
		if len(f.blocks) > 0 && f.chance(10) {
			again := f.blocks[f.random.IntN(len(f.blocks))]
			f.tables.Add(again.id, again.tenant, again.shard, again.level)
			continue
		}
		f.numbers++
		block := added{id: BlockID(f.clock, f.numbers), shard: uint32(1 + f.random.IntN(3))}
		switch {
		case f.chance(20):
			block.id = BlockID(f.clock.Add(-f.between(0, 12*time.Hour)), f.numbers)
		case f.chance(5):
			block.tenant, block.level = f.tenant(), uint32(1+f.random.IntN(3))
		}
		f.addBlock(block)
	}
}

func (f *fleet) addBlock(block added) {
	f.blocks = append(f.blocks, block)
	f.tables.Add(block.id, block.tenant, block.shard, block.level)
	f.witness.added(block.id, block.tenant, block.level)
}

func (f *fleet) tenant() string { return string(rune('a' + f.random.IntN(3))) }

// fate is the failure, if any, that the simulation injects into a poll.
type fate uint8

const (
	fine    fate = iota
	dropped      // the poll is decided by a deposed leader, and never applied
	lost         // the decision is applied, but the response is lost
	delayed      // the decision is applied later, if its preconditions still hold
)

func (f *fleet) fate() fate {
	if f.chance(5) {
		return fate(1 + f.random.IntN(3))
	}
	return fine
}

// decide lets the leader decide a request.
func (f *fleet) decide(request schedule.Request, fate fate, answered func(schedule.Decision) error) error {
	now := max(f.tables.Now, f.clock)
	d, err := f.Poll(f.tables, f.Config, now, request)
	if err != nil {
		return err
	}
	if err := f.witness.decision(d, request); err != nil {
		return err
	}
	switch fate {
	case dropped:
		return nil
	case delayed:
		f.late = append(f.late, d)
		return nil
	}
	if !d.Empty() {
		if err := f.apply(d, false); err != nil {
			return err
		}
	}
	if fate == fine {
		return answered(d)
	}
	return nil
}

func (f *fleet) apply(d schedule.Decision, mayBeStale bool) error {
	before := len(f.tables.jobs)
	f.changed = true
	if err := f.tables.Apply(d); err != nil {
		if mayBeStale {
			return nil
		}
		return err
	}
	f.learn(d)
	return f.witness.applied(d, before)
}

// worker is a simulated compaction worker, with the jobs that it assumes it holds.
type worker struct {
	capacity int
	// The state of a job is the time at which it is done.
	jobs testworker.Jobs[planner.Time]
}

// poll sends a worker's poll and handles the response.
func (f *fleet) poll(w *worker, fate fate) error {
	for _, name := range slices.Sorted(maps.Keys(w.jobs)) {
		switch job := w.jobs[name]; {
		case job.State > f.clock:
			job.Result = nil
		case f.release == silent:
			delete(w.jobs, name)
		default:
			job.Result = f.report(job.CompactionJob)
		}
	}
	request := schedule.FromPoll(w.jobs.Poll(w.capacity))
	if f.release == empty {
		for i := range request.Updates {
			request.Updates[i].Result = nil
		}
	}
	if len(request.Updates) > 0 && len(f.old) < 20 {
		f.old = append(f.old, request)
	}
	return f.decide(request, fate, func(d schedule.Decision) error { return f.hear(w, d) })
}

// hear applies a poll's response to the worker, which keeps only the jobs that were granted to it.
func (f *fleet) hear(w *worker, d schedule.Decision) error {
	isGone := func(g schedule.Grant) bool { return f.tables.jobs[g.Was.Name] == nil }
	d.Assign = slices.DeleteFunc(slices.Clone(d.Assign), isGone)
	response, err := d.Answer(func(name string) (*metastorev1.CompactionJob, error) {
		plan := f.tables.jobs[name].plan
		return &metastorev1.CompactionJob{
			Name: plan.Name, Tenant: plan.Tenant, Shard: plan.Shard,
			CompactionLevel: plan.Level, SourceBlocks: plan.Sources,
		}, nil
	})
	granted, _ := w.jobs.Follow(response)
	for _, job := range granted {
		took := f.between(time.Second, time.Minute)
		if f.chance(8) {
			took *= 20
		}
		job.State = f.clock.Add(took)
	}
	return err
}

// report returns what the worker reports for a finished job.
func (f *fleet) report(job *metastorev1.CompactionJob) *metastorev1.CompactedBlocks {
	if len(job.SourceBlocks) == 0 {
		return testworker.Report(job, nil, nil)
	}
	result := f.result(job)
	if f.release == nonsense {
		result.NewBlocks[0].CompactionLevel += 3
	}
	return result
}

func (f *fleet) result(job *metastorev1.CompactionJob) *metastorev1.CompactedBlocks {
	sources := job.SourceBlocks
	if len(sources) > 1 && f.release != healthy && f.chance(4) {
		sources = sources[1:] // as if the first source had no object, or no metadata
	}
	result := &metastorev1.CompactedBlocks{
		SourceBlocks: &metastorev1.BlockList{Tenant: job.Tenant, Shard: job.Shard, Blocks: slices.Clone(sources)},
	}
	tenants := []string{job.Tenant}
	if job.Tenant == "" {
		tenants = []string{f.tenant()}
		if f.chance(2) {
			tenants = append(tenants, "z")
		}
	}
	for _, tenant := range tenants {
		result.NewBlocks = append(result.NewBlocks, &metastorev1.BlockMeta{
			Id:    resultID(sources, tenant),
			Shard: job.Shard, CompactionLevel: job.CompactionLevel + 1, Tenant: 1, StringTable: []string{"", tenant},
		})
	}
	return result
}

// recover ends all injected failures, and checks that all work finishes in bounded time.
func (f *fleet) recover() error {
	f.release, f.late = healthy, nil
	clear(f.tables.tombstoned)
	clear(f.tables.Full)
	for range 300 {
		if f.witness.idle() {
			return nil
		}
		f.clock = max(f.tables.Now, f.clock).Add(20 * time.Minute)
		if err := f.drain(); err != nil {
			return err
		}
	}
	return fmt.Errorf("no progress: %s", f.witness.left())
}

// drain lets all workers poll until they have no more jobs.
func (f *fleet) drain() error {
	for busy := true; busy; {
		busy = false
		for _, w := range f.workers {
			for _, job := range w.jobs {
				job.State = min(job.State, f.clock.Add(10*time.Second))
			}
			if err := f.poll(w, fine); err != nil {
				return err
			}
			busy = busy || len(w.jobs) > 0
		}
		f.clock = f.clock.Add(5 * time.Second)
	}
	return f.witness.state()
}
