// Package bench has the commands that measure a metastore.
package bench

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"

	"github.com/skerrydb/skerry/bench/generate"
	"github.com/skerrydb/skerry/bench/result"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/cmd/internal/base/build"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/base/timearg"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/proto/wirecodec"
)

// benchMessageBytesMax is generous, because responses to benchmark queries may exceed a server's default message limit.
const benchMessageBytesMax = 512 << 20

// Commands returns all bench commands.
func Commands() []cli.Command {
	return []cli.Command{
		benchSuiteCommand(), benchCompareCommand(),
		benchLoadCommand(), benchWriteCommand(), benchQueryCommand(), benchLabelsCommand(), benchPollCommand(), benchMixedCommand(), benchFrontendCommand(),
		benchRestartCommand(), benchFailoverCommand(), benchMoveCommand(), benchBackupCommand(), benchScaleCommand(),
	}
}

const benchHelp = `
Measures any server that implements Pyroscope's metastore API, and checks its responses.
A wrong response causes exit code 1. Blocks are generated from -seed, so commands with the same
workload flags use the same blocks. -data takes the workload from an earlier result file.
A benchmark that writes or compacts refuses a target with real data.
`

// benchTarget is a metastore: a name and addresses.
type benchTarget struct {
	name      string
	addresses []string
}

// benchTargets is the value of -target.
type benchTargets []benchTarget

func (t *benchTargets) String() string { return "" }

func (t *benchTargets) Set(text string) error {
	name, list, named := strings.Cut(text, "=")
	if !named {
		name, list = text, text
	}
	target := benchTarget{name: name}
	for address := range strings.SplitSeq(list, ",") {
		if _, port, err := net.SplitHostPort(address); err != nil || port == "" {
			return fmt.Errorf("%q: want [NAME=]HOST:PORT[,HOST:PORT...]", text)
		}
		target.addresses = append(target.addresses, address)
	}
	for _, other := range *t {
		if other.name == name {
			return fmt.Errorf("target %q is given twice", name)
		}
	}
	*t = append(*t, target)
	return nil
}

// benchFlags holds the flags that all measuring commands share.
type benchFlags struct {
	targets  benchTargets
	timeout  time.Duration
	security client.Security
	workload generate.Settings
	shape    *flags.Choice
	end      string
	out      string
	format   *flags.Choice
	args     []string
}

func (f *benchFlags) declare(set *flag.FlagSet) {
	f.shape = flags.NewChoice(string(generate.Standard), string(generate.Real), string(generate.Dense), string(generate.Sparse),
		string(generate.Large))
	f.format = flags.NewChoice(client.FormatTable, client.FormatJSON)
	set.Var(&f.targets, "target", "`[NAME=]HOST:PORT[,...]` the metastore to measure: an optional name, and its addresses")
	set.DurationVar(&f.timeout, "timeout", 30*time.Second, "`DURATION` timeout of each call")
	set.Uint64Var(&f.workload.Seed, "seed", 1, "`N` random seed of the workload")
	set.Var(f.shape, "shape", "`WORD` kind of blocks: standard (uniform segments), real (distributed as in a capture of Pyroscope), "+
		"dense, sparse or large (a running deployment, mostly compacted)")
	set.Float64Var(&f.workload.Days, "days", 0, "`N` days over which blocks are spread; 0 means 7 for -shape standard and dense, 30 for real and large, 28 for sparse")
	set.StringVar(&f.end, "end", "", "`TIME` end of the blocks' time span; default is the start of today, UTC")
	set.IntVar(&f.workload.Tenants, "tenants", 0, "`N` number of tenants; 0 means 20 for -shape standard, 100 for real, 36 for dense, 200 for sparse, "+
		"and 62.5 for each shard of large")
	set.Float64Var(&f.workload.LargeTenant, "large-tenant", 0,
		"`SHARE` fraction of blocks (0 to 1) that belong to one large tenant; queries of the kind tenant-24h then go to this tenant")
	set.IntVar(&f.workload.Releases, "releases", 0, "`N` releases of each service in a day, each of which changes a label of its compacted blocks")
	set.IntVar(&f.workload.Shards, "shards", 0, "`N` number of data shards; 0 means 16, or 32 for -shape large")
	set.IntVar(&f.workload.TenantShards, "tenant-shards", 0,
		"`N` shards that each tenant writes to; 0 for all, for 12 with -shape dense and sparse, and for Skerry's placement rules with large")
	set.StringVar(&f.out, "out", "", "`FILE` write the results as JSON, for use with -data and skerry bench compare")
	set.Var(f.format, "o", "`FORMAT` output: table, json")
	f.security.Declare(set)
	f.security.DeclarePlaintext(set)
}

// deployment reports whether -shape names a running deployment.
func (f *benchFlags) deployment() bool { return generate.Shape(f.shape.Value).Deployment() }

// settings returns the validated workload settings.
func (f *benchFlags) settings(blocks uint64) (generate.Settings, error) {
	s := f.workload
	s.Blocks, s.Shape = blocks, generate.Shape(f.shape.Value)
	s.Realistic = s.Shape.Deployment()
	if f.end != "" {
		end, err := timearg.Parse(f.end, time.Now())
		if err != nil {
			return s, flags.Usagef("-end is %q: want a time like 2026-11-20T00:00:00Z", f.end)
		}
		s.End = end.UnixMilli()
	}
	s = s.WithDefaults(time.Now())
	return s, flags.Usage(s.Validate())
}

// dialAll connects to all addresses. If one fails, it closes the other connections.
func (f *benchFlags) dialAll(addresses []string, more ...grpc.DialOption) (conns []grpc.ClientConnInterface, hangUp func(), err error) {
	var open []*grpc.ClientConn
	hangUp = func() {
		for _, conn := range open {
			_ = conn.Close()
		}
	}
	for _, address := range addresses {
		conn, err := f.dialWith(address, more...)
		if err != nil {
			hangUp()
			return nil, nil, err
		}
		open, conns = append(open, conn), append(conns, conn)
	}
	return conns, hangUp, nil
}

func (f *benchFlags) dial(address string) (*grpc.ClientConn, error) { return f.dialWith(address) }

func (f *benchFlags) dialWith(address string, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	options, err := f.security.DialOptions()
	if err != nil {
		return nil, err
	}
	return grpc.NewClient("passthrough:///"+address, append(append(options, more...), grpc.WithDefaultCallOptions(
		grpc.ForceCodecV2(wirecodec.Codec{}), grpc.MaxCallRecvMsgSize(benchMessageBytesMax), grpc.MaxCallSendMsgSize(benchMessageBytesMax),
	), grpc.WithConnectParams(grpc.ConnectParams{
		// Reconnect quickly after a server restarts. gRPC's default backoff is up to two minutes.
		Backoff: backoff.Config{BaseDelay: 20 * time.Millisecond, Multiplier: 1.6, MaxDelay: 500 * time.Millisecond}, MinConnectTimeout: 5 * time.Second,
	}))...)
}

// file returns a new result file with its header filled in.
func (f *benchFlags) file(name string, settings generate.Settings) *result.File {
	return &result.File{
		Format: result.Format, Command: append([]string{"skerry", "bench", name}, f.args...), Began: time.Now().UTC(), Version: build.Read().String(),
		Machine: result.ThisMachine(), Workload: settings,
	}
}

// finish writes the results, even if the run failed.
func (f *benchFlags) finish(ctx context.Context, std cli.Streams, file *result.File, err error) error {
	if _, ok := errors.AsType[*flags.UsageError](err); ok {
		return err
	}
	if errors.Is(err, scenario.ErrForeignData) && len(file.Runs) == 0 { // A refusal must not overwrite an earlier result.
		return err
	}
	if err != nil && ctx.Err() != nil {
		err = client.ErrInterrupted
	}
	file.Effects, file.Rounds = result.Effects(file.Runs), result.AllRounds(file.Steps)
	if f.out != "" {
		err = errors.Join(err, file.Write(f.out))
	}
	if f.format.Value == client.FormatJSON {
		err = errors.Join(err, output.WriteJSON(std.Out, file))
	} else if file.Command[2] == "suite" && err == nil {
		sides := result.Sides([]string{cmp.Or(f.out, "run")}, []*result.File{file})
		rows, _ := result.Compare(sides) // The sides of one file have the same workload.
		err = writeSummary(std.Out, sides, rows, f.out != "", func(w io.Writer) error { return writeBench(w, file) })
	} else {
		err = errors.Join(err, writeBench(std.Out, file))
	}
	return errors.Join(err, file.Err())
}

// check validates the flags before a long run starts.
func (f *benchFlags) check() error {
	if f.timeout <= 0 {
		return flags.Usagef("-timeout is %s: want more than 0", f.timeout)
	}
	if f.out == "" {
		return nil
	}
	info, err := os.Stat(f.out)
	if err == nil && info.IsDir() {
		return flags.Usagef("-out %s is a directory", f.out)
	}
	return nil
}
