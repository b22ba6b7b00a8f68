package bench

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/local"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/suite"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

type benchSuite struct {
	benchLocal
	size   *flags.Choice
	engine string
	slots  int
	pids   benchPids
}

func benchSuiteCommand() cli.Command {
	return cli.Command{
		Name: "bench suite", Summary: "run the standard suite, against local processes unless -target is given",
		Detail: `With -shape dense, sparse or large, it loads a running deployment, and measures what query-frontends send:
alone, after a kill, and while segments are added and compacted. Start with this; see: skerry bench -help

With other shapes it loads blocks, runs each kind of query, compacts everything, adds fresh blocks at several levels
of concurrency, and restarts the processes. It reports the resource usage of each step. In a cluster
(-nodes 3) it also kills leaders under load, and replaces a node. A -target must be empty, and is
unusable afterwards, because the compaction results have no objects. The suite does not restart or
kill a -target, and measures only its CPU time for each query, if -pid is given.
` + benchHelp,
		Setup: setUpBenchSuite,
	}
}

func setUpBenchSuite(set *flag.FlagSet) cli.Action {
	sizes := slices.Sorted(maps.Keys(suite.Sizes()))
	f := &benchSuite{benchLocal: benchLocal{name: "suite"}}
	f.size = flags.NewChoice(append([]string{"small"}, slices.DeleteFunc(sizes, func(s string) bool { return s == "small" })...)...)
	f.declareLocal(set, 1, "4")
	set.Var(f.size, "size", "`WORD` size of the workload: tiny (2,000 blocks, only a smoke test), small (100,000), 1M, 5M; "+
		"for -shape dense, sparse and large it sets only the length of the measurements, and tiny also shortens -days")
	f.pids = benchPids{}
	set.Var(f.pids, "pid", "`PID[,PID...]` local processes of the -target, whose CPU time for each query is reported; for -shape dense, sparse and large")
	set.StringVar(&f.engine, "engine", "", "`NAMES` measure only the state machine, on each of these storage engines in a separate process: "+
		"pebble, bbolt, pebble-sync, bbolt-sync; the -sync variants sync to disk after each entry")
	set.DurationVar(&f.quiet, "quiet", 10*time.Second, "`DURATION` compaction ends once no worker has had a job for this long")
	slotsVar(set, &f.slots)
	set.IntVar(&f.repeat, "repeat", 0, "`N` repetitions of each measurement and of the failover; 0 for the default of -size")
	set.DurationVar(&f.duration, "duration", 0, "`DURATION` length of each measurement; 0 for the default of -size")
	return f.action(set, func(ctx context.Context, std cli.Streams) error {
		if f.engine != "" {
			return f.runEngines(ctx, std)
		}
		return f.runParts(ctx, std, f.parts)
	})
}

// parts returns the given -target, or else one local target for each number in -groups.
func (f *benchSuite) parts() ([]benchPart, error) {
	size, err := f.chosenSize()
	if err != nil {
		return nil, err
	}
	steps := suite.Standard(len(f.targets) == 0, f.nodes)
	if f.deployment() {
		steps, size.Blocks = suite.Deployment(len(f.targets) == 0), 0
	}
	settings, err := f.settings(size.Blocks)
	if err != nil {
		return nil, err
	}
	size.Blocks = settings.Blocks
	if err := errors.Join(checkSlots(f.slots), f.pids.check(f.targets)); err != nil {
		return nil, err
	}
	o := suite.Options{Size: size, Slots: f.slots, Steps: steps}
	if len(f.targets) > 1 {
		return nil, flags.Usagef("the suite measures one target: run it separately for %s and %s, and compare the results", f.targets[0].name, f.targets[1].name)
	}
	if len(f.targets) == 1 {
		o.Target, o.Addresses, o.TargetCPU = f.targets[0].name, f.targets[0].addresses, f.pids.cpu(f.targets[0].name)
		return []benchPart{{settings, o}}, nil
	}
	if f.nodes == 1 && len(f.counts) == 1 {
		o.Target = "serve"
	}
	return f.localParts(settings, o)
}

// chosenSize returns the -size preset, adjusted by the other flags.
func (f *benchSuite) chosenSize() (suite.Size, error) {
	size := f.sized(suite.Sizes()[f.size.Value])
	f.workload.Days = cmp.Or(f.workload.Days, size.Days)
	if len(f.pids) > 0 && (len(f.targets) == 0 || !f.deployment()) {
		return size, flags.Usagef("-pid needs a -target, and -shape dense, sparse or large")
	}
	return size, f.checkLocal()
}

// runEngines measures storage engines one after another. If there are several, each runs in its own process, so that one engine's
// memory does not count for the next.
func (f *benchSuite) runEngines(ctx context.Context, std cli.Streams) error {
	engines, err := suite.ParseEngines(f.engine)
	if err != nil {
		return flags.Usagef("-engine: %v", err)
	}
	if len(f.targets) > 0 || f.nodes > 1 {
		return flags.Usagef("-engine measures only the state machine, without a server: leave out -target and -nodes")
	}
	if f.deployment() {
		return flags.Usagef("-engine does not measure the shape %s: use -shape standard or real", f.shape.Value)
	}
	size, err := f.chosenSize()
	if err != nil {
		return err
	}
	settings, err := f.settings(size.Blocks)
	if err != nil {
		return err
	}
	size.Blocks = settings.Blocks
	g, err := generate.New(settings)
	if err != nil {
		return flags.Usage(err)
	}
	file := f.file("suite", settings)
	if len(engines) > 1 {
		for _, engine := range engines {
			if err = f.runEngineApart(ctx, std, engine, file); err != nil {
				break
			}
		}
		return f.finish(ctx, std, file, err)
	}
	show := newBenchProgress(std, &f.benchFlags)
	said, stop := show.steps(engines[0] + ": ")
	runs, steps, target, err := suite.Run(ctx, g, suite.Options{
		Engine: engines[0], Target: engines[0], Size: size, WorkDir: f.workDir, Step: said.step, Progress: said.progress,
	})
	stop()
	file.Runs, file.Steps, file.Targets = runs, steps, []result.Target{target}
	return f.finish(ctx, std, file, err)
}

// runEngineApart measures an engine in a child process, and appends the results to the given result file.
func (f *benchSuite) runEngineApart(ctx context.Context, std cli.Streams, engine string, into *result.File) error {
	binary, err := os.Executable()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp(f.workDir, "skerry-bench-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "result.json")
	args := append([]string{"bench", "suite"}, f.args...)
	args = append(args, "-engine="+engine, "-out="+path) // the last value of a repeated flag wins
	command := exec.CommandContext(ctx, binary, args...)
	command.Cancel = func() error { return command.Process.Signal(os.Interrupt) } // let the child remove its directory
	command.WaitDelay = local.StopLimit
	command.Stderr = std.Err
	failed := command.Run()
	made, err := result.Read(path)
	if err == nil {
		into.Runs, into.Steps, into.Targets = append(into.Runs, made.Runs...), append(into.Steps, made.Steps...), append(into.Targets, made.Targets...)
	}
	if failed != nil {
		return fmt.Errorf("%s: %w", engine, errors.Join(failed, err))
	}
	return err
}
