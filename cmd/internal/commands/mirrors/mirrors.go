// Package mirrors has the commands that switch between Pyroscope's metastore and Skerry while both run.
package mirrors

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/migrate/mirror"
	"github.com/skerrydb/skerry/storage/objects"
)

const needsSides = "-from HOST:PORT -to HOST:PORT " + cli.NeedsBucket

// Commands returns skerry mirror and skerry mirror finish.
func Commands() []cli.Command {
	return []cli.Command{
		{
			Name: "mirror", Summary: "copy a running metastore to or from Skerry, and keep the copy up to date",
			Required: needsSides, OwnAdvice: true,
			Detail: `One of -from and -to is Pyroscope's own metastore, and the other is Skerry. The target must
be empty at the first start. The command runs until Ctrl-C or skerry mirror finish, also
if its terminal is lost, and continues where it was when it is started again. skerry doctor
shows its progress. It keeps its state in the bucket, so it needs the storage settings of the
nodes. In Skerry it needs the role operate.

From the first start until skerry mirror finish, Skerry runs no compaction or retention,
and leaves the bucket alone. Connect no compaction-worker to the target before then.
docs/switching.md has all steps.

Exit codes: 0 stopped cleanly; 1 failed, or -compare found a difference; 2 wrong usage.
`,
			Setup: setUpMirror,
		},
		{
			Name: "mirror finish", Summary: "complete a migration of metastores: verify the target, which then owns the bucket",
			Required: needsSides, OwnAdvice: true,
			Detail: `Give it the same -from, -to and storage settings as the mirror. It takes over from the running
mirror, and follows the source until no compaction-worker or segment-writer uses it. Then it
compares the metadata of every block on both sides. Where they differ, the block's footer decides.

If the target is Skerry, the command then tells you to stop the old metastore, and waits until
it has stopped. It then checks that no worker has compacted meanwhile, adds the last dead letters
that the old metastore recovered, takes over the bucket and resumes compaction. The command can
be repeated after an interruption.
`,
			Setup: setUpFinish,
		},
	}
}

type settings struct {
	set         *flag.FlagSet
	from, to    string
	plaintext   *flags.Choice
	security    client.Security
	timeout     time.Duration
	httpAddress string
	store       func() (objects.Options, error)
	options     mirror.Options
}

func declare(set *flag.FlagSet) *settings {
	s := &settings{set: set, store: config.ObjectFlags(set), plaintext: flags.NewChoice("neither", "from", "to")}
	set.StringVar(&s.from, "from", "", "`HOST:PORT,...` gRPC addresses of the source; for Pyroscope's metastore, list all replicas")
	set.StringVar(&s.to, "to", "", "`HOST:PORT,...` gRPC addresses of the target")
	s.security.Declare(set)
	set.Var(s.plaintext, "plaintext", "`SIDE` the metastore to call without TLS and without a token: neither, from, to")
	set.DurationVar(&s.timeout, "timeout", 10*time.Second, "`DURATION` timeout of each call")
	set.StringVar(&s.httpAddress, "http.address", "", "`HOST:PORT` serve the mirror's metrics at /metrics")
	set.DurationVar(&s.options.Interval, "interval", 2*time.Second, "`DURATION` time between two passes over the newest blocks")
	set.DurationVar(&s.options.FullInterval, "full-interval", time.Minute, "`DURATION` pause between two passes over all blocks")
	set.Float64Var(&s.options.Rate, "rate", 5000, "`N` maximum blocks per second to read from the source during a full pass; 0 is no limit")
	set.DurationVar(&s.options.Quiet, "quiet-for", time.Minute, "`DURATION` how long a metastore must be idle or unreachable to count as unused or stopped")
	set.IntVar(&s.options.DropUnexplained, "drop-unexplained", 0,
		"`N` remove up to N blocks from Skerry that the source has lost although they were not compacted and have not expired; for one run only")
	return s
}

func (s *settings) check(args []string) error {
	switch {
	case len(args) > 0:
		return flags.Usagef("unexpected argument %q: the metastores are given by -from and -to", args[0])
	case s.from == "" || s.to == "":
		return flags.Usagef("give both metastores: -from HOST:PORT -to HOST:PORT")
	case s.options.DropUnexplained < 0:
		return flags.Usagef("-drop-unexplained is %d: want 0 or more", s.options.DropUnexplained)
	case !(s.options.Rate >= 0):
		return flags.Usagef("-rate is %v: want 0 or more", s.options.Rate)
	}
	for name, d := range map[string]time.Duration{
		"timeout": s.timeout, "interval": s.options.Interval, "full-interval": s.options.FullInterval, "quiet-for": s.options.Quiet,
	} {
		if d <= 0 {
			return flags.Usagef("-%s is %s: want more than 0", name, d)
		}
	}
	for _, address := range addresses(s.from) {
		if slices.Contains(addresses(s.to), address) {
			return flags.Usagef("-from and -to both name %s: they must be different metastores", address)
		}
	}
	return nil
}

func addresses(list string) []string {
	all := strings.Split(list, ",")
	for i := range all {
		all[i] = strings.TrimSpace(all[i])
	}
	return all
}

// dial connects to the replicas that a flag names.
func (s *settings) dial(name, list string) (*mirror.Side, error) {
	var replicas []mirror.Dial
	for _, address := range addresses(list) {
		host, port, err := net.SplitHostPort(address)
		if err != nil || host == "" || port == "" {
			return nil, flags.Usagef("-%s has the address %q: want HOST:PORT", name, address)
		}
		c := client.Flags(flags.New(name))
		c.Addr = address
		if s.plaintext.Value != name {
			c.Security = s.security
		}
		replicas = append(replicas, c.Dial)
	}
	return mirror.NewSide(list, replicas, s.timeout)
}

// run opens the bucket, the connections and the port for metrics, and closes them after the work.
func (s *settings) run(std cli.Streams, args []string, work func(*mirror.Mirror, io.Writer) error) error {
	if err := s.check(args); err != nil {
		return err
	}
	source, err := s.dial("from", s.from)
	if err != nil {
		return err
	}
	defer source.Close() // the connections buffer no data, so an error loses nothing
	target, err := s.dial("to", s.to)
	if err != nil {
		return err
	}
	defer target.Close()
	store, err := s.store()
	if err != nil {
		return err
	}
	registry := prometheus.NewRegistry()
	s.options.Registerer = registry
	s.options.Bucket, err = objects.Open(store, registry)
	if err != nil {
		return err
	}
	var m *mirror.Mirror
	complete := func(text string) string { return s.complete(text, m.FromSkerry(), std.Catalog) }
	var mu sync.Mutex
	s.options.Flags = repeatedFlags(s.set)
	s.options.Note = func(line string) {
		mu.Lock()
		defer mu.Unlock()
		fmt.Fprintln(std.Err, time.Now().UTC().Format(time.RFC3339), complete(output.OneLine(line)))
	}
	m = mirror.New(source, target, s.options)
	if s.httpAddress != "" {
		listener, err := net.Listen("tcp", s.httpAddress)
		if err != nil {
			return fmt.Errorf("-http.address: %w", err)
		}
		routes := http.NewServeMux()
		routes.Handle("GET /metrics", promhttp.HandlerFor(registry, promhttp.HandlerOpts{}))
		server := &http.Server{Handler: routes, ReadHeaderTimeout: s.timeout}
		defer server.Close()
		go server.Serve(listener) //nolint:errcheck // it ends when the server is closed
		s.options.Note("metrics are at http://" + listener.Addr().String() + "/metrics")
	}
	// A migration must not depend on a terminal. The signals are received and dropped, so that writes to it merely fail.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP, syscall.SIGPIPE)
	defer signal.Stop(hangups)
	return cli.Advised(work(m, cli.Advising(std.Out, complete)), complete)
}

func setUpMirror(set *flag.FlagSet) cli.Action {
	s := declare(set)
	compare := set.Bool("compare", false, "also send random queries to both sides, and report how their responses and latencies differ")
	interval := set.Duration("compare-interval", time.Second, "`DURATION` time between two queries of -compare")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if *interval <= 0 {
			return flags.Usagef("-compare-interval is %s: want more than 0", *interval)
		}
		if *compare {
			s.options.Compare = *interval
		}
		return s.run(std, args, func(m *mirror.Mirror, out io.Writer) error {
			next, err := m.Follow(ctx)
			if next == "" {
				return operation.Interrupted(ctx, err)
			}
			fmt.Fprintf(out, "%s; %s\n", totals(m), next)
			if *compare {
				return cmp.Or(writeComparison(std.Out, m.Comparison()), err)
			}
			return err
		})
	}
}

func totals(m *mirror.Mirror) string {
	t := m.Totals()
	text := fmt.Sprintf("%s added, %s forgotten", output.Plural(t.Added, "block"), output.Thousands(t.Forgotten))
	if t.Corrected > 0 {
		text += fmt.Sprintf(", %s corrected", output.Thousands(t.Corrected))
	}
	return text
}

func writeComparison(w io.Writer, c mirror.Comparison) error {
	outcomes := output.NewGrid("OUTCOME", "QUERIES")
	for _, outcome := range mirror.Outcomes {
		outcomes.Row(string(outcome), output.Thousands(c.Outcomes[outcome]))
	}
	const precision = 10 * time.Microsecond
	latencies := output.NewGrid("SIDE", "MEDIAN", "P99")
	latencies.Row("source", c.Source[0].Round(precision).String(), c.Source[1].Round(precision).String())
	latencies.Row("target", c.Target[0].Round(precision).String(), c.Target[1].Round(precision).String())
	if err := output.WriteAll(w, output.Titled("compared", outcomes), output.Titled("latency", latencies)); err != nil {
		return err
	}
	for _, example := range c.Examples {
		fmt.Fprintln(w, output.OneLine(example))
	}
	return nil
}

func setUpFinish(set *flag.FlagSet) cli.Action {
	s, c := declare(set), &client.Client{Format: client.FormatFlag(set)}
	return func(ctx context.Context, std cli.Streams, args []string) error {
		return s.run(std, args, func(m *mirror.Mirror, out io.Writer) error {
			std.Out = out
			next, err := m.Finish(ctx)
			text := output.Textf("%s; %s\n", totals(m), next)
			switch {
			case err != nil && ctx.Err() != nil:
				return fmt.Errorf("%w; no mirror is running now; to continue, run: skerry mirror finish", client.ErrInterrupted)
			case err != nil:
				return err
			case next == "":
				text = output.Text("nothing to do: this mirror is finished already\n")
			}
			t := m.Totals()
			document := map[string]any{"changed": next != "", "added": t.Added, "forgotten": t.Forgotten, "corrected": t.Corrected}
			return client.Show(std, c, document, text, nil)
		})
	}
}
