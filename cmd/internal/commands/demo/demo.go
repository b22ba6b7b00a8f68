// Package demo is skerry demo: a cluster of local processes with generated data and load. The commands that change a
// running demo reach it through a Unix socket in its temporary folder, so only the user who started it can change it.
package demo

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/skerrydb/skerry/bench/demoload"
	"github.com/skerrydb/skerry/bench/local"
	"github.com/skerrydb/skerry/bench/scenario"
	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli"
)

const (
	// The demo starts with one node in each zone, and skerry demo add-nodes adds a second node to each zone.
	zones = 3
	// victim is the index of the first node that skerry demo kill stops, and the load uses only those before it.
	// The second kill stops the next lower index. Index 0 serves the status page, and is never killed.
	victim     = 2
	downtime   = 30 * time.Second
	retryDelay = 5 * time.Second
)

// Commands returns the demo, and the commands that change a running demo. The given table must have skerry settings set and skerry
// rebalance start, because the demo runs them.
func Commands(table []cli.Command) []cli.Command {
	return []cli.Command{
		{
			Name: "demo", Summary: "run three nodes with generated data and load, until Ctrl-C",
			Detail: "The nodes run in a temporary directory, on free loopback ports. The demo loads a day of data, and then keeps adding,\n" +
				"compacting and querying. It prints the address of the status page, and commands to try. Ctrl-C ends the nodes and\n" +
				"removes the directory.\n",
			Setup: func(*flag.FlagSet) cli.Action { return commands(table).run },
		},
		{
			Name: "demo add-nodes", Args: "DIR", Summary: "add three nodes to a running demo, and rebalance",
			Detail: dirHelp, Setup: func(*flag.FlagSet) cli.Action { return commands(table).addNodes },
		},
		{
			Name: "demo kill", Args: "DIR", Summary: "kill a node of a running demo; it starts again after " + downtime.String(),
			Detail: "Run the command twice to try an outage: groups that have both nodes lose their quorum.\n" + dirHelp,
			Setup:  func(*flag.FlagSet) cli.Action { return kill },
		},
	}
}

const dirHelp = "DIR is the temporary directory that skerry demo has printed.\n"

// demo is a running demo. Only one goroutine uses it.
type demo struct {
	std     cli.Streams
	table   commands
	dir     string
	cluster *local.Cluster
	// address is the public gRPC address of the first node.
	address string
	// restart fires when the killed nodes are due to start again. It is nil while all nodes run.
	restart <-chan time.Time
	// killed has the names of the killed nodes, as the status page and the commands show them.
	killed []string
}

// commands holds the other commands that the demo runs.
type commands []cli.Command

func (table commands) run(ctx context.Context, std cli.Streams, args []string) error {
	if len(args) > 0 {
		return flags.Usagef("unexpected argument %q: want add-nodes, kill, or no argument", args[0])
	}
	// These signals stay handled until the end, so that a second Ctrl-C or a closed pipe cannot cut the cleanup short.
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	brokenPipes := make(chan os.Signal, 1)
	signal.Notify(brokenPipes, syscall.SIGPIPE)
	defer signal.Stop(brokenPipes)

	dir, err := filepath.Abs(os.TempDir())
	if err == nil {
		dir, err = os.MkdirTemp(dir, "skerry-demo-")
	}
	if err != nil {
		return fmt.Errorf("cannot create a temporary directory: %w", err)
	}
	d := &demo{std: std, table: table, dir: dir}
	err = d.run(ctx)
	if d.cluster != nil {
		err = errors.Join(err, d.cluster.Close())
	}
	if err := errors.Join(err, os.RemoveAll(dir)); err != nil {
		return err
	}
	fmt.Fprintf(std.Out, "\nStopped the nodes and removed %s.\n", dir)
	return nil
}

const realDataNotice = `
The cluster has received data that the demo did not generate. The generated load has stopped, and leaves
compaction to real workers. The nodes keep running, but Ctrl-C removes their index: to keep data, use skerry serve.
`

// run starts the cluster and the load, and serves requests until ctx ends.
func (d *demo) run(ctx context.Context) error {
	listener, err := net.Listen("unix", filepath.Join(d.dir, socketName))
	if err != nil {
		return fmt.Errorf("cannot create the control socket (if its path is too long, set TMPDIR to a shorter one): %w", err)
	}
	defer listener.Close()
	traffic, err := d.start(ctx)
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted before the demo was ready")
	}
	if err != nil {
		return err
	}
	defer traffic.Close()

	var background sync.WaitGroup
	defer background.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	failed, callers := make(chan error, 1), make(chan net.Conn)
	load := time.After(0)
	go accept(ctx, listener, callers)
	_, err = fmt.Fprintf(d.std.Out, instructions,
		d.cluster.HTTPAddress(0), shellWord(filepath.Join(d.dir, "skerry")), d.address, shellWord(d.dir), demoload.Tenants()[0], downtime)
	if err != nil {
		return err
	}
	for err == nil && ctx.Err() == nil {
		select {
		case conn := <-callers:
			d.serve(ctx, conn)
		case <-d.restart:
			if cause := d.restartNodes(ctx); cause != nil {
				d.restart = d.retryLater(ctx, cause)
			}
		case <-load:
			background.Go(func() { failed <- traffic.Run(ctx) })
		case cause := <-failed:
			if errors.Is(cause, scenario.ErrForeignData) {
				_, err = fmt.Fprint(d.std.Out, realDataNotice)
			} else {
				load = d.retryLater(ctx, cause)
			}
		case <-ctx.Done():
		}
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// retryLater reports a failure, and returns a channel that fires when the next attempt is due. No outage ends the demo,
// because that would delete the cluster that the user is looking at.
func (d *demo) retryLater(ctx context.Context, cause error) <-chan time.Time {
	if ctx.Err() == nil {
		fmt.Fprintf(d.std.Out, "Trying again in %s: %v\n", retryDelay, cause)
	}
	return time.After(retryDelay)
}

// start creates the cluster, loads its history and schedules backups.
func (d *demo) start(ctx context.Context) (*demoload.Load, error) {
	executable, err := os.Executable()
	if err != nil {
		return nil, err
	}
	// The printed commands call skerry through a symlink. Its path is short, and also works under go run, where skerry is not on the PATH.
	backups := filepath.Join(d.dir, "backups")
	if err := errors.Join(os.Symlink(executable, filepath.Join(d.dir, "skerry")), os.Mkdir(backups, 0o700)); err != nil {
		return nil, err
	}
	fmt.Fprintf(d.std.Out, "Starting %d nodes in %s ...\n", zones, d.dir)
	d.cluster, err = local.New(local.Options{
		Executable: executable, Dir: d.dir, Nodes: zones, Zones: zones,
		// The generated blocks have no objects.
		Args: []string{"-store.cache-bytes", "32MiB", "-store.memtable-bytes", "8MiB", "-object-check.interval", "0"},
	})
	if err != nil {
		return nil, err
	}
	if err := d.cluster.Start(ctx); err != nil {
		return nil, err
	}
	d.address = d.cluster.Addresses()[0]

	fmt.Fprintf(d.std.Out, "Loading a day of generated data for %d tenants ...\n", len(demoload.Tenants()))
	traffic, err := demoload.New(d.cluster.Addresses()[:victim])
	if err != nil {
		return nil, err
	}
	err = traffic.AddHistory(ctx)
	if err == nil {
		err = cli.Dispatch(ctx, cli.Streams{Out: io.Discard, Err: io.Discard}, d.table,
			[]string{"settings", "set", "backup-to=" + backups, "backup-every=10m", "backup-keep=3", "-addr", d.address})
	}
	if err != nil {
		traffic.Close()
		return nil, err
	}
	return traffic, nil
}

const instructions = `
The demo is adding, compacting and querying. Open its status page:

  http://%[1]s/

Try these commands in another shell:

  # Query the last hour of one service.
  %[2]s query '{service_name="checkout"}' -tenant %[5]s -addr %[3]s

  # Add three nodes, and rebalance.
  %[2]s demo add-nodes %[4]s

  # Kill a node. The load goes on, and the node starts again after %[6]s. Run it twice for an outage.
  %[2]s demo kill %[4]s

Press Ctrl-C to stop the demo and remove its data.
`

var plainWord = regexp.MustCompile(`^[\w./-]+$`)

// shellWord quotes a path if a shell would otherwise split or expand it.
func shellWord(path string) string {
	if plainWord.MatchString(path) {
		return path
	}
	return "'" + strings.ReplaceAll(path, "'", `'\''`) + "'"
}
