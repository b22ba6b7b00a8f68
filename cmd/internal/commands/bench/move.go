package bench

import (
	"flag"
	"slices"
	"time"

	"github.com/skerrydb/skerry/bench/suite"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

type benchMove struct {
	benchLocal
	blocks           uint64
	data             string
	addRate, askRate float64
}

func benchMoveCommand() cli.Command {
	return cli.Command{
		Name: "bench move", Summary: "move a range back and forth under load, and measure the speed and the pauses for clients",
		Detail: `Loads blocks into a local cluster, or into -target. The range that receives segments then moves
between two groups, -moves times, while callers add blocks and send queries at fixed rates. As a
baseline, the callers also run for -duration before each move. A pause is the longest time without
a response. At the end the command checks that no acknowledged block was lost.
` + benchHelp,
		Setup: func(set *flag.FlagSet) cli.Action {
			f := &benchMove{benchLocal: benchLocal{name: "move", streams: 1}} // one group has all streams, so a move affects all segments
			f.declareLocal(set, 1, "2")
			set.Uint64Var(&f.blocks, "blocks", 20_000, "`N` blocks that are loaded first")
			set.StringVar(&f.data, "data", "", "`FILE` with -target: an earlier result file, which records the target's workload and blocks")
			set.IntVar(&f.repeat, "moves", 10, "`N` moves")
			set.DurationVar(&f.duration, "duration", 3*time.Second, "`DURATION` how long callers are measured before each move")
			set.Float64Var(&f.addRate, "write-rate", 100, "`N` blocks added per second (open loop)")
			set.Float64Var(&f.askRate, "rate", 100, "`N` queries per second, of the kind "+benchSmallKind+" (open loop)")
			return f.measure(set, f.parts)
		},
	}
}

func (f *benchMove) parts() ([]benchPart, error) {
	if f.repeat < 1 || f.duration <= 0 || f.blocks == 0 || min(f.addRate, f.askRate) <= 0 || max(f.addRate, f.askRate) > moveRateMax {
		return nil, flags.Usagef("-moves is %d, -duration %s, -blocks %d, -write-rate %g, -rate %g: want more than 0, and no more than %d calls per second",
			f.repeat, f.duration, f.blocks, f.addRate, f.askRate, moveRateMax)
	}
	if len(f.targets) > 1 || f.data != "" && len(f.targets) == 0 {
		return nil, flags.Usagef("give at most one -target, and use -data only with -target")
	}
	if err := f.checkLocal(); err != nil {
		return nil, err
	}
	settings, added, err := f.stored(f.blocks, f.data)
	if err != nil {
		return nil, err
	}
	o := suite.Options{Steps: []string{suite.Load, suite.Move}, AddRate: f.addRate, AskRate: f.askRate, Added: added}
	o.Size = f.sized(suite.Size{Blocks: settings.Blocks})
	if len(f.targets) == 1 {
		o.Target, o.Addresses = f.targets[0].name, f.targets[0].addresses
		return []benchPart{{settings, o}}, nil
	}
	if slices.Min(f.counts) < 2 {
		return nil, flags.Usagef("-groups is %q: moving a range needs at least 2 groups", f.groups)
	}
	return f.localParts(settings, o)
}

const moveRateMax = 100_000
