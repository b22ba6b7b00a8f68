package bench

import (
	"context"
	"flag"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

type benchFrontend struct {
	*benchRun
	queries   int
	writeRate float64
	raise     float64
	outage    time.Duration
	surge     float64
	jobTime   time.Duration
	workers   int
	cpus      float64
}

const frontendQueriesMax, frontendWriteRateMax = 1_000_000, 100_000

func benchFrontendCommand() cli.Command {
	f := &benchFrontend{benchRun: &benchRun{name: "frontend", inTurn: true}}
	f.validate = f.checkFrontend
	return f.command("measure the queries that query-frontends send, on the blocks of a running deployment",
		`The target needs the blocks of skerry bench load -shape dense, sparse or large. Queries vary in tenant and
service, and end now, except those of the kinds past-*.

With -pid, CPU is the target's CPU time for each query or page load. With
-write-rate the target gets new blocks, so pass the result of that run to the next one as -data.
In each repetition, several targets are measured one after the other.

With -raise the command finds the highest load that each target keeps up with. It starts at -write-rate
(100), holds each rate for -duration (1m), and loads -rate (2) pages a second. A rate counts if every add
takes at most 2 s, no call fails, and the backlog of no compaction level grows. A target's search ends
after two misses in a row, or after -repeat rates.

With -outage the command measures what a segment costs, and how long a backlog takes to clear. It holds
-write-rate for -duration, on all targets at the same time, and the workers stay away for the first
-outage, which may be 0s. It loads pages only if -rate is given. With -surge, the workers stay,
and the segments come at that higher rate for the first -outage. The result then shows the recovery.
`+zonesHelp, f.declareFrontend, f.measure)
}

func (f *benchFrontend) declareFrontend(set *flag.FlagSet) {
	f.zones.declare(set)
	set.Var(&f.kinds, "kind", "`NAME` kind of query; repeat the flag or separate several with commas; default "+
		strings.Join(scenario.FrontendKinds(), ",")+". "+scenario.FrontendFirst+" waits for a starting target, and measures its first 100 queries")
	set.IntVar(&f.queries, "queries", 1000, "`N` random queries of each kind in each repetition; a page load, a week or a past query counts as five")
	set.DurationVar(&f.duration, "duration", 0, "`DURATION` repeat the queries of each kind for this long; 0 sends each query once")
	set.Float64Var(&f.writeRate, "write-rate", 0,
		"`N` segments added per second, while workers compact without writing objects; 0 for no writes and no workers")
	set.Float64Var(&f.raise, "raise", 0, "`FACTOR` find the highest load: raise -write-rate by this factor, such as 1.25")
	set.DurationVar(&f.outage, "outage", 0, "`DURATION` stop the workers for this long at the start, and measure how the backlog clears")
	set.Float64Var(&f.surge, "surge", 0, "`N` segments per second during -outage, for which the workers then stay")
	set.DurationVar(&f.jobTime, "job-time", time.Second, "`DURATION` with -raise or -outage: the mean time of a job of segments")
	set.IntVar(&f.workers, "workers", 0,
		"`N` with -raise or -outage: workers with four slots that poll every 5 s, as Pyroscope's do; 0 for eight fast ones")
	set.Float64Var(&f.cpus, "cpu-per-node", 0, "`CPUS` with -raise or -outage: a quota for each process of -pid or -start")
}

func (f *benchFrontend) checkFrontend() error {
	if f.queries < 1 || f.queries > frontendQueriesMax {
		return flags.Usagef("-queries is %d: want 1 to %d", f.queries, frontendQueriesMax)
	}
	if f.writeRate != 0 && !(f.writeRate >= 1 && f.writeRate <= frontendWriteRateMax) {
		return flags.Usagef("-write-rate is %g: want 1 to %d, or 0 for no writes", f.writeRate, frontendWriteRateMax)
	}
	if f.offers() {
		return f.checkRaise()
	}
	if f.workers != 0 || f.cpus != 0 || f.surge != 0 || f.hasFlag("job-time") {
		return flags.Usagef("-surge, -job-time, -workers and -cpu-per-node need -raise or -outage")
	}
	f.readOnly = f.writeRate == 0
	if len(f.kinds) == 0 {
		f.kinds = scenario.FrontendKinds()
	}
	for at, kind := range f.kinds {
		if kind == scenario.FrontendFirst && (at > 0 || f.repeat > 1 || f.writeRate > 0) {
			return flags.Usagef("-kind %s measures a target that has just started: list it first, and leave out -repeat and -write-rate", kind)
		}
		if kind != scenario.FrontendFirst && !slices.Contains(scenario.FrontendKinds(), kind) {
			return flags.Usagef("-kind is %s: want %s or %s", kind, strings.Join(scenario.FrontendKinds(), ", "), scenario.FrontendFirst)
		}
	}
	return nil
}

func (f *benchFrontend) measure(ctx context.Context, m *benchMeasured) error {
	if shape := m.g.Settings().Shape; !shape.Deployment() {
		return flags.Usagef("the workload has the shape %s: load the target with -shape dense, sparse or large, and pass that result file as -data", shape)
	}
	m.target.Compacted = m.target.Compacted || f.writeRate > 0
	if f.offers() {
		return f.offer(ctx, m)
	}
	var pollInterval time.Duration
	if m.cluster != nil {
		pollInterval = time.Second
	}
	return m.watch("frontend", func() error {
		runs, err := m.session.Frontend(ctx, scenario.FrontendOptions{
			Kinds: f.kinds, Queries: f.queries, Repetition: m.repetition, Pace: m.paced(m.progress),
			AddRate: f.writeRate, PollInterval: pollInterval, CPU: m.pids.cpu(m.target.Name), Prepared: m.restartWatch,
		})
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, run := range runs {
			run.Target, run.Repetition = m.target.Name, m.repetition
			m.file.Runs = append(m.file.Runs, run)
		}
		return err
	})
}
