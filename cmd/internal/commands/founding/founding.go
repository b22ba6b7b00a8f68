// Package founding has skerry init, the command that creates a cluster from waiting nodes.
package founding

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/flags"
	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/bootstrap"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/recoverycli"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/internal/shell"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

const initDetail = `Start the first 1, 3 or 5 nodes with skerry node. They wait until this command creates a cluster
from them. If the command is interrupted, run it again to resume. It never creates a second
cluster: a node refuses the command if its -join addresses lead to an existing cluster. Give each
node's own address in -nodes. A name that resolves to several nodes is refused, and the error
lists the addresses to use instead.

If access control is enabled, the command requires the role node.

A single-node cluster loses its data if its disk fails. To add nodes later, start them with -join.

-unattended makes the command safe to run repeatedly, as in a job. It succeeds if any of the
nodes already has a cluster, and creates no cluster if another cluster owns the nodes' bucket.

With -restore the cluster starts with the data and settings of a backup. It has the old
cluster's number of groups and replicas, unless flags override them. The -storage flags are for
a backup in a bucket; see: skerry backup -help

` + recoverycli.TakeOverHelp

// Command returns skerry init.
func Command() cli.Command {
	return cli.Command{
		Name: "init", Summary: "create a cluster from waiting nodes", Detail: initDetail,
		Setup: func(set *flag.FlagSet) cli.Action {
			i := &initialization{look: net.DefaultResolver.LookupNetIP}
			set.StringVar(&i.nodes, "nodes", "", "`HOST:PORT,...` addresses of all initial nodes (any gRPC address of each; a HOST alone has port 9097)")
			set.IntVar(&i.Groups, "groups", 0, "`N` number of data groups, 1 to 1024 (default: about 4 replicas for each node, so 4 groups on 1 or 3 nodes)")
			set.IntVar(&i.StreamGroups, "streams.groups", 0,
				"`N` number of groups that share the streams, up to all data groups; 0 starts with one, and lets the number follow the writes")
			set.IntVar(&i.ReplicationFactor, "replication-factor", 3, "`N` replicas of each data group, if there are enough nodes: 1, 3 or 5")
			set.BoolVar(&i.wait, "wait", true, "wait until all nodes serve requests")
			set.DurationVar(&i.WaitTimeout, "wait-timeout", bootstrap.DefaultWaitTimeout,
				"`DURATION` how long to wait for all nodes to serve, and for each node to create its replicas")
			set.DurationVar(&i.client.Timeout, "timeout", 10*time.Second, "`DURATION` how long to try to reach each node")
			set.StringVar(&i.Restore, "restore", "", "`BACKUP` restore this backup into the cluster: LOCATION/ID, or a LOCATION for the newest backup there")
			set.BoolVar(&i.Unattended, "unattended", false, "succeed if there is a cluster already, and refuse a bucket that another cluster owns")
			i.flags, i.client.Format = set, client.FormatFlag(set)
			i.takeOver, i.places = recoverycli.TakeOverFlags(set)
			i.client.Security.Declare(set)
			i.client.Security.DeclarePlaintext(set)
			return i.run
		},
	}
}

type initialization struct {
	recovery.RestoreOptions
	client   client.Client
	nodes    string
	wait     bool
	flags    *flag.FlagSet
	places   backup.Places
	takeOver func() (recovery.TakeOver, error)
	look     func(ctx context.Context, network, host string) ([]netip.Addr, error)
}

func (i *initialization) run(ctx context.Context, std cli.Streams, args []string) error {
	addresses, err := i.check(args)
	if err != nil {
		return err
	}
	if err := i.checkNames(ctx, addresses); err != nil {
		return err
	}
	if i.TakeOver, err = i.takeOver(); err != nil {
		return err
	}
	i.Nodes, i.NoWait, i.DefaultStreamGroups = addresses, !i.wait, flags.Given(i.flags, "streams.groups")
	if !flags.Given(i.flags, "replication-factor") {
		i.ReplicationFactor = 0
	}
	return client.Narrate(std, i.client.Format, func(std cli.Streams) (any, error) {
		c := recoverycli.Client(&i.client, i.places, std)
		if i.Restore != "" {
			return c.RestoreCluster(ctx, i.RestoreOptions)
		}
		founded, err := c.Bootstrap().Init(ctx, i.Options)
		if err != nil || founded.Join == nil || i.Unattended {
			return founded, err
		}
		return founded, nextSteps(std.Out, addresses[0], strings.Join(founded.Join, ","), i.client.Security.Given())
	})
}

const maxGroups = 1024

// check validates the flags and returns the addresses of the nodes.
func (i *initialization) check(args []string) ([]string, error) {
	if len(args) > 0 {
		return nil, flags.Usagef("unexpected argument %q: give all addresses to -nodes, with commas between them", args[0])
	}
	if i.flags.Lookup("take-over").Value.String() == "true" && i.Restore == "" {
		return nil, flags.Usagef("-take-over needs -restore")
	}
	if i.Unattended && i.Restore != "" {
		return nil, flags.Usagef("-unattended cannot be combined with -restore")
	}
	if i.nodes == "" {
		return nil, flags.Usagef("-nodes is missing: want the addresses of the initial nodes, HOST:PORT,...")
	}
	addresses := strings.Split(i.nodes, ",")
	for at := range addresses {
		addresses[at] = signpost.WithPort(strings.TrimSpace(addresses[at]), signpost.NodePort)
	}
	if err := checkAddresses(addresses); err != nil {
		return nil, flags.Usagef("-nodes: %w", err)
	}
	if i.Groups < 0 || i.Groups > maxGroups || i.Groups == 0 && flags.Given(i.flags, "groups") {
		return nil, flags.Usagef("-groups is %d: want 1 to 1024", i.Groups)
	}
	if most := cmp.Or(i.Groups, maxGroups); i.StreamGroups < 0 || i.StreamGroups > most {
		return nil, flags.Usagef("-streams.groups is %d: want 0 to %d", i.StreamGroups, most)
	}
	if i.ReplicationFactor < 1 || i.ReplicationFactor > foundersMax || i.ReplicationFactor%2 == 0 {
		return nil, flags.Usagef("-replication-factor is %d: want 1, 3 or 5: an even number tolerates no more failures than the odd number below it",
			i.ReplicationFactor)
	}
	if i.client.Timeout <= 0 || i.WaitTimeout <= 0 {
		return nil, flags.Usagef("-timeout and -wait-timeout: want more than 0")
	}
	return addresses, nil
}

func nextSteps(out io.Writer, first, all, security string) error {
	if strings.Contains(security, "-tls-cert") || strings.Contains(security, "-token-file") {
		// The role node, which this command needs, does not allow the status.
		security = regexp.MustCompile(`(-tls-cert|-tls-key|-token-file) ('[^']*'|\S)+`).ReplaceAllString(security, "$1 FILE") +
			"     (with the credentials of an operator)"
	}
	_, err := fmt.Fprintf(out, `
Next:

  %s%s
  %s     (serves clients; or give nodes a -grpc.address)
  %s ...   (adds a node, on another machine)
`, shell.Command("status -addr ?", first), security, shell.Command("router -join ?", all),
		shell.Command("node -join ? -config.file FILE", all))
	return err
}

// errFounders reports an invalid number of initial nodes.
var errFounders = errors.New("a cluster is created with 1, 3 or 5 nodes; start others later, with -join")

func checkAddresses(addresses []string) error {
	if n := len(addresses); n == 0 || n > foundersMax || n%2 == 0 {
		return fmt.Errorf("%d nodes were given: %w", n, errFounders)
	}
	for i, address := range addresses {
		if host, port, err := net.SplitHostPort(address); err != nil || host == "" || port == "" {
			return fmt.Errorf("%q: want HOST:PORT, the address at which other nodes reach this node's -node.address", address)
		}
		if slices.Contains(addresses[:i], address) {
			return fmt.Errorf("%s was given twice", address)
		}
	}
	return nil
}

// foundersMax is the largest number of initial nodes. Each gets a replica of the directory, and more replicas would make the
// directory slower but not safer.
const foundersMax = 5
