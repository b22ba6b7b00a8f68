package bench

import (
	"cmp"
	"flag"
	"time"

	"github.com/skerrydb/skerry/bench/suite"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

// benchLives holds the flags of the commands that kill their own servers: bench restart, bench failover and bench backup.
type benchLives struct {
	benchLocal
	blocks  uint64
	dataDir string
	data    string
	step    string
	rate    float64
}

func benchRestartCommand() cli.Command {
	f := &benchLives{benchLocal: benchLocal{name: "restart"}, step: suite.Crash}
	return cli.Command{
		Name: "bench restart", Summary: "repeatedly kill a local server, and measure how long it takes to serve again",
		Detail: `Starts and loads a server, or uses the data in -data-dir. Each round adds blocks, kills the
process with SIGKILL, and starts it again. The command reports the time until the server is ready,
and until its first correct response. At the end it checks that no acknowledged block was lost.
` + benchHelp,
		Setup: func(set *flag.FlagSet) cli.Action {
			f.declareLocal(set, 1, "4")
			set.StringVar(&f.dataDir, "data-dir", "", "`DIR` data directory of a stopped server that holds the workload; the benchmark adds blocks to it")
			set.StringVar(&f.data, "data", "", "`FILE` with -data-dir: an earlier result file, which records the server's workload and blocks")
			return f.setUp(set, 5, 2*time.Second)
		},
	}
}

func benchFailoverCommand() cli.Command {
	f := &benchLives{benchLocal: benchLocal{name: "failover"}, step: suite.Failover}
	return cli.Command{
		Name: "bench failover", Summary: "kill the leader of a local cluster under load, and measure how long writes stall",
		Detail: `In each round, callers add blocks with retries, and the leader of the most stream groups is killed
with SIGKILL. The gap is the longest time without any acknowledged add. The shard gap is the longest
such time for a single data shard. After each round the command checks that no acknowledged block
was lost.
` + benchHelp,
		Setup: func(set *flag.FlagSet) cli.Action {
			f.declareLocal(set, 3, "1")
			return f.setUp(set, 5, 10*time.Second)
		},
	}
}

func benchBackupCommand() cli.Command {
	f := &benchLives{benchLocal: benchLocal{name: "backup"}, step: suite.Backup}
	return cli.Command{
		Name: "bench backup", Summary: "back up, wipe and restore a local cluster, and measure the speed and the effect on clients",
		Detail: `Loads blocks and backs them up to a directory. Then it makes another full backup and compares
replicas, while callers add blocks and send queries at fixed rates. Finally an incremental backup
is made and restored. At the end the command checks that no acknowledged block was lost.
` + benchHelp,
		Setup: func(set *flag.FlagSet) cli.Action {
			f.declareLocal(set, 1, "4")
			f.repeat = 1
			set.Uint64Var(&f.blocks, "blocks", 20_000, "`N` blocks that are loaded first")
			set.DurationVar(&f.duration, "duration", 10*time.Second, "`DURATION` length of each of the two baseline measurements")
			set.Float64Var(&f.rate, "rate", 100, "`N` blocks added per second, and also queries per second (open loop)")
			return f.measure(set, f.parts)
		},
	}
}

func (f *benchLives) setUp(set *flag.FlagSet, rounds int, each time.Duration) cli.Action {
	set.Uint64Var(&f.blocks, "blocks", 10_000, "`N` blocks that are loaded first")
	set.IntVar(&f.repeat, "rounds", rounds, "`N` number of kills")
	set.DurationVar(&f.duration, "duration", each, "`DURATION` how long callers add blocks in each round")
	return f.measure(set, f.parts)
}

func (f *benchLives) parts() ([]benchPart, error) {
	if len(f.targets) > 0 {
		return nil, flags.Usagef("this command kills only servers that it starts itself: leave out -target")
	}
	if f.repeat < 1 || f.duration <= 0 || f.blocks == 0 {
		return nil, flags.Usagef("-rounds is %d, -duration %s, -blocks %d: want more than 0", f.repeat, f.duration, f.blocks)
	}
	if f.step == suite.Backup && (f.rate <= 0 || f.rate > moveRateMax) {
		return nil, flags.Usagef("-rate is %g: want more than 0, up to %d", f.rate, moveRateMax)
	}
	if f.step == suite.Failover && f.nodes < 3 {
		return nil, flags.Usagef("-nodes is %d: a failover needs at least 3 nodes", f.nodes)
	}
	if f.dataDir != "" && f.nodes > 1 || f.data != "" && f.dataDir == "" {
		return nil, flags.Usagef("-data-dir works only with a single server, and -data needs -data-dir")
	}
	if err := f.parseGroups(); err != nil {
		return nil, err
	}
	settings, added, err := f.stored(f.blocks, f.data)
	if err != nil {
		return nil, err
	}
	o := suite.Options{Steps: []string{suite.Load, f.step}, AddRate: f.rate, AskRate: f.rate, Added: added}
	o.Size = f.sized(suite.Size{Blocks: settings.Blocks})
	if f.dataDir != "" {
		o.Target = "serve" // -groups does not apply to an existing data directory
		if f.data == "" {
			o.Added = f.blocks
		}
	}
	parts, err := f.localParts(settings, o)
	for i := range parts {
		parts[i].options.Local.DataDir = f.dataDir
	}
	return parts, cmp.Or(err, f.checkLocal())
}
