package bench

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scaleout"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/internal/cgroup"
)

const scaleOutHelp = `With -cpu-per-node, or several numbers of -nodes, the command measures the gain from more nodes:

  skerry bench scale -nodes 3,9 -cpu-per-node 0.19 -shards 12

Each run creates a cluster of three nodes, loads it, and gives each node its CPU quota. Under a steady
mix of writes, compaction and queries that takes 70 % of a quota, the other nodes join, and skerry rebalance
start -wait spreads the work. The command then measures the highest rate of that mix at which
the compaction backlog stays flat, and three single loads: adding segments, adding and compacting
them, and small queries. The runs alternate between the cluster sizes, and the table shows the
medians. In this mode -callers is per node, and the defaults are -shape large -days 0.05 -repeat 3
-duration 10s. The shapes standard and real have -blocks 10000 -days 0.04 -tenants 200 -shards 64.
With -target and -pid it measures an empty metastore that runs on this machine instead, once, under
the same quotas. If the quotas exceed this machine's CPUs, the rates show the machine's limit: then
limit the mix with -write-rate, and read BY CPU: the ratio of the rates for each second of the
busiest node's CPU time.
`

// scaleOutNodesMax is the largest number of node processes that are started on one machine.
const scaleOutNodesMax = 99

// nodeCounts is the value of -nodes.
type nodeCounts []int

func (n *nodeCounts) String() string {
	var words []string
	for _, count := range *n {
		words = append(words, strconv.Itoa(count))
	}
	return strings.Join(words, ",")
}

func (n *nodeCounts) Set(text string) error {
	*n = nil
	for word := range strings.SplitSeq(text, ",") {
		count, err := strconv.Atoi(word)
		if err != nil || slices.Contains(*n, count) {
			return fmt.Errorf("%q: want different numbers, such as 3,6,9", text)
		}
		*n = append(*n, count)
	}
	return nil
}

// scaleOut measures clusters of each size in turn.
func (f *benchScale) scaleOut(ctx context.Context, std cli.Streams, set *flag.FlagSet) error {
	if err := f.scaleOutDefaults(set); err != nil {
		return err
	}
	if err := f.checkScaleOut(); err != nil {
		return err
	}
	blocks, err := strconv.ParseUint(f.blocks, 10, 64)
	if err != nil || blocks < 100 && !f.deployment() {
		return flags.Usagef("-blocks is %q: comparing cluster sizes needs a single block count of at least 100", f.blocks)
	}
	settings, err := f.settings(blocks)
	if err != nil {
		return err
	}
	g, err := generate.New(settings)
	if err != nil {
		return flags.Usage(err)
	}
	file := f.file(f.name, settings)
	err = f.runScaleOut(ctx, newBenchProgress(std, &f.benchFlags), g, file)
	file.Scaling = result.Scalings(file.Capacities)
	return f.finish(ctx, std, file, err)
}

// scaleOutDefaults applies the defaults of the scale-out mode, and rejects the flags that do not apply to it.
func (f *benchScale) scaleOutDefaults(set *flag.FlagSet) error {
	for _, name := range []string{"groups", "streams.groups", "dense", "add-groups", "add-nodes", "rate"} {
		if f.hasFlag(name) {
			return flags.Usagef("-%s cannot be combined with -cpu-per-node, -pid or several numbers of -nodes: leave it out", name)
		}
	}
	// A number of blocks without a shape means uniform segments, as it does in all other commands.
	if !f.hasFlag("shape") && !f.hasFlag("blocks") {
		f.shape.Value = string(generate.Large)
	}
	defaults := map[string]string{"blocks": "0", "days": "0.05", "repeat": "3", "duration": "10s", "nodes": "3"}
	if !f.deployment() {
		maps.Copy(defaults, map[string]string{"blocks": "10000", "days": "0.04", "tenants": "200", "shards": "64"})
	}
	if len(f.targets) > 0 {
		if f.hasFlag("nodes") || f.hasFlag("repeat") {
			return flags.Usagef("a -target is measured once, with its existing nodes: leave out -nodes and -repeat")
		}
		defaults["nodes"], defaults["repeat"] = strconv.Itoa(len(f.targets[0].addresses)), "1"
	}
	for name, value := range defaults {
		if f.hasFlag(name) {
			continue
		}
		if err := set.Set(name, value); err != nil {
			return err
		}
	}
	return nil
}

func (f *benchScale) checkScaleOut() error {
	most := slices.Max(f.nodeCounts)
	switch {
	case len(f.targets) > 1:
		return flags.Usagef("give only one -target, because several would compete for this machine's CPUs")
	case len(f.targets) == 1 && len(f.targetPIDs()) != most:
		return flags.Usagef("-target has %d addresses, but -pid has %d processes: want one process for each address", most, len(f.targetPIDs()))
	case len(f.targets) == 0 && len(f.pids) > 0:
		return flags.Usagef("-pid names the processes of a -target: give both, or neither")
	case len(f.targets) == 0 && (slices.Min(f.nodeCounts) < scaleout.FirstNodes || most > scaleOutNodesMax):
		return flags.Usagef("-nodes is %s: want numbers from %d to %d", &f.nodeCounts, scaleout.FirstNodes, scaleOutNodesMax)
	case f.cpuPerNode != 0 && !(f.cpuPerNode >= cgroup.MinCPUs):
		return flags.Usagef("-cpu-per-node is %g: want %g or more", f.cpuPerNode, cgroup.MinCPUs)
	case f.growAt != 0 && !(f.growAt > 0 && f.growAt <= 1 && slices.Min(f.nodeCounts) > scaleout.FirstNodes && len(f.targets) == 0):
		return flags.Usagef("-grow-at is %g: want a share of up to 1, with more than %d -nodes and no -target", f.growAt, scaleout.FirstNodes)
	case f.growAt != 0 && f.cpuPerNode == 0:
		return flags.Usagef("-grow-at is a share of a quota: give -cpu-per-node too")
	case f.repeat < 1 || f.duration <= 0 || f.callers < 1 || f.callers > 512:
		return flags.Usagef("-repeat is %d, -duration %s, -callers %d: want more than 0, and 512 callers at most", f.repeat, f.duration, f.callers)
	}
	if err := f.pids.check(f.targets); err != nil {
		return err
	}
	f.nodes = scaleout.FirstNodes
	return f.checkLocal()
}

func (f *benchScale) targetPIDs() []int { return slices.Concat(f.pids[f.targets[0].name], f.pids[""]) }

func (f *benchScale) runScaleOut(ctx context.Context, show *benchProgress, g *generate.Generator, file *result.File) error {
	processes, err := f.local(0)
	if err != nil {
		return err
	}
	for repetition := range f.repeat {
		for _, nodes := range f.nodeCounts {
			o := scaleout.Options{
				Target: output.Plural(uint64(nodes), "node"), Repetition: repetition, Nodes: nodes, CPUPerNode: f.cpuPerNode,
				GrowAt: f.growAt, Executable: cmp.Or(f.program, processes.Executable), Args: processes.Args, WorkDir: f.workDir,
				Callers: f.callers, Rate: f.addRate, Duration: f.duration, Dial: f.dial, Timeout: f.timeout,
			}
			if len(f.targets) > 0 {
				o.Target, o.Addresses, o.PIDs = f.targets[0].name, f.targets[0].addresses, f.targetPIDs()
			}
			if repetition == 0 {
				file.Targets = append(file.Targets, result.Target{Name: o.Target, Addresses: o.Addresses, Compacted: true})
			}
			steps, stop := show.steps(fmt.Sprintf("run %d of %d, %s: ", repetition+1, f.repeat, o.Target))
			o.Step, o.Progress = steps.step, steps.progress
			err := scaleout.Run(ctx, g, o, file)
			stop()
			if err != nil {
				return fmt.Errorf("%s: %w", o.Target, err)
			}
		}
	}
	return nil
}

// writeScaling prints the medians of the scale-out runs. The utilization columns are in CPUs.
func writeScaling(w io.Writer, rows []result.Scaling) error {
	table := output.NewGrid("LOAD", "TARGET", "RUNS", "RATE", "LEAST", "MOST", "RATIO", "BY CPU", "BUSIEST NODE", "IDLEST NODE", "CLIENT", "CPU EACH",
		"FAILED CALLS", "STREAM GROUPS", "JOBS BY LEVEL")
	cpus := func(n float64) string { return fmt.Sprintf("%.3f CPU", n) }
	for _, s := range rows {
		each := "-"
		if s.Rate > 0 {
			each = fmt.Sprintf("%.2f ms", 1000*s.AllCPUs/s.Rate)
		}
		table.Row(s.Load, s.Target, s.Runs, benchNumber(s.Rate)+"/s", benchNumber(s.Least), benchNumber(s.Most), fmt.Sprintf("%.2f", s.Ratio),
			fmt.Sprintf("%.2f", s.RatioByCPU), cpus(s.BusiestCPUs), cpus(s.IdlestCPUs), cpus(s.ClientCPUs), each, output.Thousands(s.Failed)+" of "+output.Thousands(s.Calls),
			spaced(s.StreamGroups), spaced(s.Jobs))
	}
	return table.Write(w)
}

// spaced returns the numbers with spaces between them, or a dash if there are none.
func spaced[T int | uint64](numbers []T) string {
	return cmp.Or(strings.Trim(fmt.Sprint(numbers), "[]"), "-")
}
