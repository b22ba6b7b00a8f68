// Package kubernetes has the commands that run in the pods of the Helm chart. deploy/helm/DESIGN.md says why they exist.
package kubernetes

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/bootstrap"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
)

// Commands returns the subcommands of skerry kubernetes. The given table must have skerry init, skerry doctor and the commands that
// change a cluster, because the subcommands run them.
func Commands(table []cli.Command) []cli.Command {
	return []cli.Command{checkCommand(), setupCommand(table), shrinkCommand(table), testCommand(table), stopCommand()}
}

const connectionHelp = `The command finds the cluster through SKERRY_ADDR and the SKERRY_TLS variables. It is safe to
repeat.
`

// pollInterval is the pause between two polls of Kubernetes or the cluster.
const pollInterval = time.Second

// release describes the StatefulSet of nodes that a command works on.
type release struct {
	name string
	// hosts is the pattern of the pods' host names, in which # stands for the pod's number.
	hosts    string
	replicas int
	timeout  time.Duration
	std      cli.Streams
	table    []cli.Command
	// said is the last progress line, kept to suppress duplicates.
	said string
}

func (r *release) declare(set *flag.FlagSet) {
	set.StringVar(&r.name, "statefulset", "", "`NAME` of the nodes' stateful set")
	set.StringVar(&r.hosts, "hosts", "", "`HOST` host name that each pod's node advertises, with # in place of the pod's number")
	set.IntVar(&r.replicas, "replicas", 0, "`N` desired number of pods")
	set.DurationVar(&r.timeout, "wait-timeout", time.Hour, "`DURATION` how long each step may take")
}

func (r *release) begin(std cli.Streams, args []string) error {
	r.std = std
	switch {
	case len(args) > 0:
		return flags.Usagef("unexpected argument %q", args[0])
	case r.name == "" || strings.Count(r.hosts, "#") != 1 || r.replicas < 1 || r.timeout <= 0:
		return flags.Usagef("-statefulset is needed, -hosts must have one #, and -replicas and -wait-timeout must be more than 0")
	}
	return nil
}

func (r *release) pod(ordinal int) string { return fmt.Sprintf("%s-%d", r.name, ordinal) }

func (r *release) host(ordinal int) string {
	return strings.Replace(r.hosts, "#", strconv.Itoa(ordinal), 1)
}

func (r *release) address(ordinal int) string {
	return net.JoinHostPort(r.host(ordinal), signpost.NodePort)
}

// ordinal returns the number of the pod at a node's address, or -1 if the address is not that of a pod of the set.
func (r *release) ordinal(address string) int {
	before, after, _ := strings.Cut(net.JoinHostPort(r.hosts, signpost.NodePort), "#")
	ordinal, err := strconv.Atoi(strings.TrimSuffix(strings.TrimPrefix(address, before), after))
	if err != nil || r.address(ordinal) != address {
		return -1
	}
	return ordinal
}

// say writes a line of progress, unless it is the same as the last one.
func (r *release) say(format string, args ...any) {
	line := fmt.Sprintf(format, args...)
	if line != r.said {
		r.said = line
		fmt.Fprintln(r.std.Out, line)
	}
}

// run runs another skerry command, as an operator would.
func (r *release) run(ctx context.Context, args ...string) error {
	return cli.Dispatch(ctx, r.std, r.table, args)
}

// dial makes a new connection to the cluster, which may lead to another pod than the last one.
func (r *release) dial() (*client.Client, *grpc.ClientConn, error) {
	set := flags.New("kubernetes")
	c := client.Flags(set)
	if err := cli.FromEnvironment(set, r.std.Env); err != nil {
		return nil, nil, err
	}
	conn, err := c.Dial()
	return c, conn, err
}

func (r *release) state(ctx context.Context) (clusterstate.State, error) {
	c, conn, err := r.dial()
	if err != nil {
		return clusterstate.State{}, err
	}
	defer conn.Close()
	return clusterstate.Ask(ctx, c, conn)
}

// retry repeats an attempt until it succeeds. After the timeout it returns the last error. The timeout does not interrupt an attempt
// that is already running.
func retry(ctx context.Context, timeout time.Duration, attempt func() error) error {
	deadline := time.Now().Add(timeout)
	for {
		err := attempt()
		if err == nil || time.Now().After(deadline) || final(err) {
			return err
		}
		select {
		case <-ctx.Done():
			return client.ErrInterrupted
		case <-time.After(pollInterval):
		}
	}
}

// final reports whether an error is permanent, so that a retry cannot help.
func final(err error) bool {
	return errors.As(err, new(*flags.UsageError)) || bootstrap.Refused(err) || errors.Is(err, errWithdrawn)
}
