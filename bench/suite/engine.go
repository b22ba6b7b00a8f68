package suite

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/bench/internal/engine"
	"github.com/skerrydb/skerry/bench/pace"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/bench/usage"
)

// ParseEngines parses a comma-separated list of storage engines. It rejects unknown names and duplicates.
func ParseEngines(list string) ([]string, error) {
	var found []string
	for name := range strings.SplitSeq(list, ",") {
		if !slices.Contains(engine.Names(), name) {
			return nil, fmt.Errorf("unknown engine %q: want one or more of %v", name, engine.Names())
		}
		if slices.Contains(found, name) {
			return nil, fmt.Errorf("engine %s is given twice", name)
		}
		found = append(found, name)
	}
	return found, nil
}

// batches lists the numbers of blocks per log entry to measure. The initial load uses the last number.
var batches = []uint64{1, 16, 64}

// engineTimeout is the query timeout. Queries run in this process, so it only guards against hangs.
const engineTimeout = 5 * time.Minute

// engineBed measures the state machine over a storage engine, in this process.
type engineBed struct {
	*bed
	dir     string
	machine *engine.Machine
}

// runEngine measures Options.Engine in a temporary directory.
func (b *bed) runEngine() (err error) {
	e := &engineBed{bed: b}
	if e.dir, err = os.MkdirTemp(b.WorkDir, "skerry-bench-"); err != nil {
		return err
	}
	defer os.RemoveAll(e.dir)
	b.usageMeter = e
	err = e.all()
	if e.machine == nil {
		return err
	}
	return errors.Join(err, e.machine.Close())
}

func (b *engineBed) data() string { return filepath.Join(b.dir, "data") }

// Usage returns the resource usage of this process and the size of the engine's files.
func (b *engineBed) Usage() (usage.Usage, error) { return usage.Measure(os.Getpid(), b.data()) }

// CPU returns the CPU time of this process.
func (b *engineBed) CPU() map[int]float64 {
	return map[int]float64{os.Getpid(): usage.CPUSeconds(os.Getpid())}
}

// ResetPeak resets the peak memory counter of this process.
func (b *engineBed) ResetPeak() { usage.ResetPeak(os.Getpid()) }

func (b *engineBed) all() error {
	for _, step := range []struct {
		name string
		do   func() (map[string]uint64, error)
	}{
		{"open", b.open}, {Load, b.load}, {Ask, b.ask}, {"apply", b.apply}, {Restart, b.restart}, {"snapshot", b.save}, {"restore", b.restore},
	} {
		if err := b.step(step.name, step.do); err != nil {
			return fmt.Errorf("%s, %s: %w", b.Engine, step.name, err)
		}
	}
	return nil
}

// step is like bed.step, and also records anonymous memory and the size of the Go heap.
func (b *engineBed) step(name string, do func() (map[string]uint64, error)) error {
	return b.bed.step(name, func() (map[string]uint64, error) {
		details, err := do()
		if details == nil {
			details = map[string]uint64{}
		}
		var heap runtime.MemStats
		runtime.ReadMemStats(&heap)
		details["anonymous_bytes"], details["go_heap_bytes"] = uint64(usage.AnonymousBytes(os.Getpid())), heap.HeapInuse
		return details, err
	})
}

func (b *engineBed) open() (map[string]uint64, error) {
	var err error
	if b.machine, err = engine.Open(b.Engine, b.data()); err != nil {
		return nil, err
	}
	b.session, err = b.asking(b.machine, 0)
	return nil, errors.Join(err, b.machine.Begin())
}

// asking returns a session that queries the given state machine, which holds the blocks with indexes in [0, added).
func (b *engineBed) asking(m *engine.Machine, added uint64) (*scenario.Session, error) {
	return scenario.New(b.g, []grpc.ClientConnInterface{m}, engineTimeout, added)
}

func (b *engineBed) load() (map[string]uint64, error) {
	last := batches[len(batches)-1]
	if err := b.fill(Load, last, 0, pace.Options{Calls: (b.Size.Blocks + last - 1) / last}, b.Size.Blocks); err != nil {
		return nil, err
	}
	began := time.Now()
	err := b.machine.Sync()
	return map[string]uint64{"sync_ms": milliseconds(time.Since(began))}, err
}

func (b *engineBed) apply() (map[string]uint64, error) {
	for _, each := range batches {
		for repetition := range b.Size.Repetitions {
			if err := b.fill(fmt.Sprintf("apply, entries of %d", each), each, repetition, pace.Options{Duration: b.Size.Duration}, math.MaxUint64); err != nil {
				return nil, err
			}
		}
	}
	return nil, nil
}

// fill applies log entries and records a run. The run's rate is in blocks per second of apply time. Its latencies are per entry.
func (b *engineBed) fill(name string, each uint64, repetition int, o pace.Options, limit uint64) error {
	if b.ctx.Err() != nil {
		return b.ctx.Err()
	}
	before := b.session.Added()
	added := before
	feed := engine.NewFeed(b.ctx, b.g, added, limit, each)
	defer feed.End()
	o.Callers, o.Progress, o.ProgressEach = 1, b.Progress, time.Second
	next := <-feed.Entries
	m, err := pace.Run(b.ctx, o, func(context.Context, int, uint64) (func() error, error) {
		err := next.Err
		if err == nil {
			err = b.machine.Apply(next.Encoded)
		}
		if err == nil {
			added += next.Blocks
		}
		return func() error { next = <-feed.Entries; return nil }, err
	})
	if err != nil {
		return err
	}
	if b.session, err = b.asking(b.machine, added); err != nil {
		return err
	}
	made, err := result.NewRun(result.Run{
		Scenario: name, Target: b.Target, Callers: 1, Repetition: repetition, Blocks: before, ItemsPerAnswer: float64(added-before) / float64(max(1, m.Answered())),
	}, m)
	made.Throughput = float64(added-before) / max(1e-6, made.Latency.Mean*float64(made.Latency.Count)/1e6)
	b.runs = append(b.runs, made)
	if made.Failed > 0 {
		err = errors.Join(err, errors.New(made.ErrorExamples[0]))
	}
	return errors.Join(err, b.ctx.Err())
}

// firstAnswer takes the first kind of query from scenario.Kinds, and sends each of its variants to the state machine once. It returns
// the latency of the very first query.
func (b *engineBed) firstAnswer(m *engine.Machine) (time.Duration, error) {
	session, err := b.asking(m, b.session.Added())
	if err != nil {
		return 0, err
	}
	kind := scenario.Kinds(b.g)[0]
	var first time.Duration
	for n := range kind.Queries {
		one := kind
		one.Queries = kind.Queries[n : n+1]
		// The session caches expected responses by name, so each query needs a name of its own.
		one.Name = fmt.Sprintf("%s %d", kind.Name, n)
		asked, _, err := session.Ask(b.ctx, one, pace.Options{Callers: 1, Calls: 1})
		if err != nil {
			return 0, err
		}
		summary, err := asked.Summary()
		if err != nil {
			return 0, err
		}
		if summary.Answered != 1 || summary.Wrong > 0 {
			return 0, fmt.Errorf("%s: %v %v", one.Name, summary.WrongExamples, summary.ErrorExamples)
		}
		if n == 0 {
			first = time.Duration(summary.Latency.At(1)) * time.Microsecond
		}
	}
	return first, nil
}

func (b *engineBed) restart() (map[string]uint64, error) {
	closed, opened, err := b.machine.Reopen()
	if err != nil {
		b.machine = nil
		return nil, err
	}
	first, err := b.firstAnswer(b.machine)
	return map[string]uint64{
		"stop_ms": milliseconds(closed), "start_us": uint64(opened.Microseconds()), "first_answer_us": uint64(first.Microseconds()),
	}, err
}

// snapshot returns the path of the snapshot file. It lies outside the data directory, so that it does not count as disk usage.
func (b *engineBed) snapshot() string { return filepath.Join(b.dir, "snapshot") }

func (b *engineBed) save() (map[string]uint64, error) {
	began := time.Now()
	if err := b.machine.Save(b.snapshot()); err != nil {
		return nil, err
	}
	took := time.Since(began)
	info, err := os.Stat(b.snapshot())
	if err != nil {
		return nil, err
	}
	return map[string]uint64{"snapshot_bytes": uint64(info.Size()), "working_ms": milliseconds(took)}, nil
}

// restore loads the snapshot into an empty store, and checks the result with queries.
func (b *engineBed) restore() (details map[string]uint64, err error) {
	began := time.Now()
	empty, err := engine.Open(b.Engine, filepath.Join(b.dir, "restored"))
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, empty.Close()) }()
	if err := empty.Restore(b.snapshot()); err != nil {
		return nil, err
	}
	took := time.Since(began)
	first, err := b.firstAnswer(empty)
	return map[string]uint64{"working_ms": milliseconds(took), "first_answer_us": uint64(first.Microseconds())}, err
}
