package bench

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/local"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/suite"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
)

// benchLocal holds the flags of the commands that start their own processes on this machine, unless -target is given.
type benchLocal struct {
	benchFlags
	name     string
	nodes    int
	groups   string
	counts   []int // the numbers in groups, after parseGroups
	streams  int
	rtt      time.Duration
	workDir  string
	quiet    time.Duration
	repeat   int
	duration time.Duration
}

func (f *benchLocal) declareLocal(set *flag.FlagSet, nodes int, groups string) {
	set.IntVar(&f.nodes, "nodes", nodes, "`N` processes to start on this machine: 1 for a single server, 3 or 5 for a cluster")
	f.declareProcesses(set, groups)
}

// declareProcesses declares all flags but -nodes.
func (f *benchLocal) declareProcesses(set *flag.FlagSet, groups string) {
	f.declare(set)
	set.StringVar(&f.groups, "groups", groups, "`N[,N...]` data groups; with several numbers, each is measured as a separate target")
	set.IntVar(&f.streams, "streams.groups", f.streams, "`N` groups that receive segments; 0 for skerry's default, -1 for all")
	set.DurationVar(&f.rtt, "rtt", 0, "`DURATION` value of -raft.rtt for the started processes; 0 keeps their default")
	set.StringVar(&f.workDir, "work-dir", "", "`DIR` directory for the processes' data; default is the system's temporary directory")
}

// action turns the given function into a cli.Action. Before calling the function, the action records the command line's flags for
// the result file.
func (f *benchFlags) action(set *flag.FlagSet, run func(context.Context, cli.Streams) error) cli.Action {
	return cli.NoArgs(func(ctx context.Context, std cli.Streams) error {
		set.Visit(func(given *flag.Flag) { f.args = append(f.args, "-"+given.Name+"="+given.Value.String()) })
		return run(ctx, std)
	})
}

// measure returns a cli.Action that gets the targets from the given function, and measures them.
func (f *benchLocal) measure(set *flag.FlagSet, parts func() ([]benchPart, error)) cli.Action {
	return f.action(set, func(ctx context.Context, std cli.Streams) error {
		return f.runParts(ctx, std, parts)
	})
}

func (f *benchLocal) parseGroups() error {
	f.counts = nil
	for text := range strings.SplitSeq(f.groups, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > 1024 || slices.Contains(f.counts, n) {
			return flags.Usagef("-groups is %q: want different numbers from 1 to 1024", f.groups)
		}
		f.counts = append(f.counts, n)
	}
	return nil
}

func (f *benchLocal) checkLocal() error {
	if !slices.Contains([]int{1, 3, 5}, f.nodes) {
		return flags.Usagef("-nodes is %d: want 1, 3 or 5", f.nodes)
	}
	if err := f.parseGroups(); err != nil {
		return err
	}
	if f.streams < -1 || f.streams > slices.Min(f.counts) {
		return flags.Usagef("-streams.groups is %d: want no more than -groups, or 0 for the default, or -1 for all groups", f.streams)
	}
	if f.rtt < 0 || f.rtt%time.Millisecond != 0 {
		return flags.Usagef("-rtt is %s: want whole milliseconds", f.rtt)
	}
	if f.repeat < 0 || f.repeat > 1000 || f.duration < 0 || f.quiet < 0 {
		return flags.Usagef("-repeat is %d, -duration %s, -quiet %s: none may be negative, and -repeat is at most 1000", f.repeat, f.duration, f.quiet)
	}
	return f.check()
}

// sized returns the size preset with the overrides from -repeat and -duration.
func (f *benchLocal) sized(size suite.Size) suite.Size {
	if f.repeat > 0 {
		size.Repetitions, size.Rounds = f.repeat, f.repeat
	}
	if f.duration > 0 {
		size.Duration = f.duration
	}
	return size
}

// local returns the options for starting local processes with the given number of groups.
func (f *benchLocal) local(groups int) (local.Options, error) {
	binary, err := os.Executable()
	o := local.Options{Executable: binary, Nodes: f.nodes, Groups: groups, StreamGroups: f.streams}
	if f.streams < 0 {
		o.StreamGroups = groups
	}
	if f.rtt > 0 {
		o.Args = append(o.Args, "-raft.rtt", f.rtt.String())
	}
	return o, err
}

// localName returns a name for a local target, such as "3 nodes, 4 groups".
func (f *benchLocal) localName(groups int) string {
	name := "serve"
	if f.nodes > 1 {
		name = output.Plural(uint64(f.nodes), "node")
	}
	return fmt.Sprintf("%s, %s", name, output.Plural(uint64(groups), "group"))
}

// benchPart is one target of a command, with its workload.
type benchPart struct {
	settings generate.Settings
	options  suite.Options
}

// localParts returns a local target for each number in -groups. It names them, unless the options have a name.
func (f *benchLocal) localParts(settings generate.Settings, o suite.Options) (parts []benchPart, err error) {
	for _, groups := range f.counts {
		part := benchPart{settings, o}
		part.options.Target = cmp.Or(o.Target, f.localName(groups))
		if part.options.Local, err = f.local(groups); err != nil {
			return nil, err
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// stored returns the workload, and the number of its blocks that the target has already. Both come from the result
// file of an earlier run if data names one.
func (f *benchLocal) stored(blocks uint64, data string) (settings generate.Settings, added uint64, err error) {
	settings, err = f.settings(blocks)
	if err != nil || data == "" {
		return settings, 0, err
	}
	earlier, err := result.Read(data)
	if err != nil {
		return settings, 0, err
	}
	if len(earlier.Targets) != 1 || earlier.Targets[0].Compacted {
		return settings, 0, flags.Usagef("-data %s: want a result file with exactly one target, whose blocks were not compacted", data)
	}
	return earlier.Workload, earlier.Targets[0].Added, nil
}

// runParts measures the targets one after another, and writes one result file.
func (f *benchLocal) runParts(ctx context.Context, std cli.Streams, targets func() ([]benchPart, error)) error {
	parts, err := targets()
	if err != nil {
		return err
	}
	file := f.file(f.name, parts[0].settings)
	show := newBenchProgress(std, &f.benchFlags)
	for _, part := range parts {
		var g *generate.Generator
		if g, err = generate.New(part.settings); err != nil {
			return flags.Usage(err)
		}
		prefix := ""
		if len(parts) > 1 {
			prefix = part.options.Target + ": "
		}
		said, stop := show.steps(prefix)
		part.options.Step, part.options.Progress = said.step, said.progress
		part.options.Dial, part.options.Timeout, part.options.WorkDir, part.options.Quiet = f.dial, f.timeout, f.workDir, f.quiet
		runs, steps, target, failed := suite.Run(ctx, g, part.options)
		stop()
		file.Runs, file.Steps, file.Targets = append(file.Runs, runs...), append(file.Steps, steps...), append(file.Targets, target)
		if err = failed; err != nil {
			if len(parts) > 1 {
				err = fmt.Errorf("%s: %w", part.options.Target, err)
			}
			break
		}
	}
	if err := f.finish(ctx, std, file, err); err != nil || f.format.Value == client.FormatJSON || len(parts) < 2 {
		return err
	}
	fmt.Fprintln(std.Out)
	sides := result.Sides([]string{f.name}, []*result.File{file})
	for i := range sides {
		sides[i].Name = sides[i].Target
	}
	rows, err := result.Compare(sides)
	if err != nil {
		return err
	}
	return writeComparison(std.Out, sides, rows)
}
