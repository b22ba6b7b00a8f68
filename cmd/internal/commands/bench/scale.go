package bench

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/skerrydb/skerry/bench/suite"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

type benchScale struct {
	benchLocal
	blocks           string
	dense            bool
	callers          int
	growth           suite.Growth
	addRate, askRate float64
	nodeCounts       nodeCounts
	cpuPerNode       float64
	growAt           float64
	program          string
	pids             benchPids
}

func benchScaleCommand() cli.Command {
	return cli.Command{
		Name: "bench scale", Summary: "measure how performance changes with more data, nodes or groups, or while a cluster grows",
		Detail: `For each combination of -blocks and -groups, the command starts and loads local processes, and
measures each kind of query and then writes. It shows the ratios to the first combination. More
blocks are spread over more days, so responses keep their size. With -dense the number of days is
fixed, so responses grow with the number of blocks.

With -add-groups or -add-nodes, each cluster instead grows while callers add blocks and send
queries. The calls are measured in three phases: for -duration before the growth, then until the
cluster is balanced, and for -duration afterwards. In this mode -nodes may also be 4. At the end
the command checks that no acknowledged block was lost.

` + scaleOutHelp + benchHelp,
		Setup: func(set *flag.FlagSet) cli.Action {
			f := &benchScale{benchLocal: benchLocal{name: "scale"}, nodeCounts: nodeCounts{1}, pids: benchPids{}}
			f.declareProcesses(set, "4")
			set.Var(&f.nodeCounts, "nodes", "`N[,N...]` processes to start on this machine: 1 for a single server, 3 or 5 for a cluster; "+
				"give several numbers to compare cluster sizes")
			set.Float64Var(&f.cpuPerNode, "cpu-per-node", 0, "`CPUS` CPU quota of each node, such as 0.15; needs permission to create cgroups")
			set.Float64Var(&f.growAt, "grow-at", 0, "`SHARE` with -cpu-per-node: measure only the growth, with this share of a quota in use")
			set.StringVar(&f.program, "program", "", "`FILE` with -cpu-per-node: the Skerry that the nodes run; default is this one")
			set.Var(f.pids, "pid", "`PID[,PID...]` processes of the -target on this machine, one for each node")
			set.StringVar(&f.blocks, "blocks", "10000,100000,1000000", "`N[,N...]` numbers of blocks to measure")
			set.BoolVar(&f.dense, "dense", false, "spread the blocks over the same number of days for every value of -blocks")
			set.IntVar(&f.callers, "callers", 64, "`N` concurrent writers; queries use an eighth as many callers")
			set.IntVar(&f.repeat, "repeat", 6, "`N` repetitions of each measurement")
			set.DurationVar(&f.duration, "duration", 5*time.Second, "`DURATION` length of each measurement")
			set.IntVar(&f.growth.Groups, "add-groups", 0, "`N` groups that are created and filled under load")
			set.IntVar(&f.growth.Nodes, "add-nodes", 0, "`N` nodes that join under load")
			set.Float64Var(&f.addRate, "write-rate", 0, "`N` blocks added per second while a cluster grows, or in the steady mix (open loop); 0 for as fast as possible")
			set.Float64Var(&f.askRate, "rate", 20, "`N` queries per second while a cluster grows, of the kind "+benchSmallKind+" (open loop)")
			return f.action(set, func(ctx context.Context, std cli.Streams) error {
				f.nodes = f.nodeCounts[0]
				if len(f.nodeCounts) > 1 || f.cpuPerNode != 0 || len(f.pids) > 0 {
					return f.scaleOut(ctx, std, set)
				}
				if f.growAt != 0 || f.program != "" {
					return flags.Usagef("-grow-at and -program need -cpu-per-node or several numbers of -nodes")
				}
				return f.runParts(ctx, std, f.parts)
			})
		},
	}
}

func (f *benchScale) sizes() ([]uint64, error) {
	var sizes []uint64
	for text := range strings.SplitSeq(f.blocks, ",") {
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil || n == 0 || slices.Contains(sizes, n) {
			return nil, flags.Usagef("-blocks is %q: want different numbers above 0", f.blocks)
		}
		sizes = append(sizes, n)
	}
	return sizes, nil
}

func (f *benchScale) parts() ([]benchPart, error) {
	if len(f.targets) > 0 {
		return nil, flags.Usagef("each number in -blocks needs a new, empty server: leave out -target")
	}
	if f.repeat < 1 || f.duration <= 0 || f.callers < 1 {
		return nil, flags.Usagef("-repeat is %d, -duration %s, -callers %d: want more than 0", f.repeat, f.duration, f.callers)
	}
	if err := f.checkGrowth(); err != nil {
		return nil, err
	}
	sizes, err := f.sizes()
	if err != nil {
		return nil, err
	}
	if err := f.parseGroups(); err != nil {
		return nil, err
	}
	days := cmp.Or(f.workload.Days, 1)
	var parts []benchPart
	for _, blocks := range sizes {
		f.workload.Days = days
		if !f.dense {
			f.workload.Days = days * float64(blocks) / float64(sizes[0])
		}
		settings, err := f.settings(blocks)
		if err != nil {
			return nil, err
		}
		for _, groups := range f.counts {
			o := suite.Options{
				Target: fmt.Sprintf("%s blocks, %s", output.Thousands(blocks), f.localName(groups)), Steps: []string{suite.Load, suite.Ask, suite.Write},
				Size: f.sized(suite.Size{Blocks: blocks, Writers: []int{f.callers}, Askers: max(1, f.callers/8)}),
			}
			if o.Local, err = f.local(groups); err != nil {
				return nil, err
			}
			if f.grows() {
				o.Steps, o.Growth, o.AddRate, o.AskRate = []string{suite.Load, suite.Grow}, f.growth, f.addRate, f.askRate
				o.Local.Nodes -= f.growth.Early
			}
			// Turn retention off, so that no block expires during the measurement, however many days the workload spans.
			o.Local.Args = append(o.Local.Args, "-metastore.index.cleanup-interval", "0")
			parts = append(parts, benchPart{settings, o})
		}
	}
	f.nodes -= f.growth.Early
	return parts, f.checkLocal()
}

func (f *benchScale) grows() bool { return f.growth.Nodes != 0 || f.growth.Groups != 0 }

func (f *benchScale) checkGrowth() error {
	switch g := f.growth; {
	case !f.grows() && f.addRate != 0:
		return flags.Usagef("-write-rate needs -add-groups or -add-nodes")
	case min(g.Nodes, g.Groups) < 0 || g.Nodes > 16 || g.Groups > 256:
		return flags.Usagef("-add-nodes is %d, -add-groups %d: want 0 to 16 nodes, and 0 to 256 groups", g.Nodes, g.Groups)
	case g.Nodes > 0 && f.nodes == 1:
		return flags.Usagef("-add-nodes needs a cluster: give -nodes 3")
	case !(f.addRate >= 0 && f.askRate > 0 && max(f.addRate, f.askRate) <= moveRateMax):
		return flags.Usagef("-write-rate is %g, -rate %g: want at most %d calls per second, and -rate above 0", f.addRate, f.askRate, moveRateMax)
	case f.grows() && f.nodes == 4:
		f.growth.Early = 1
	}
	return nil
}
