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
	"strings"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/output"
	"github.com/skerrydb/skerry/cmd/internal/commands/bucket"
	"github.com/skerrydb/skerry/cmd/internal/server/signpost"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

const initDetail = `Start the first 1, 3 or 5 nodes with skerry node. They wait until this command creates a cluster
from them. If the command is interrupted, run it again to resume. It never creates a second
cluster: a node refuses the command if its -join addresses lead to an existing cluster. Give each
node's own address in -nodes. A name that resolves to several nodes is rejected, and the error
lists the addresses to use instead.

If access control is enabled, the command requires the role node.

A single-node cluster loses its data if its disk fails. To add nodes later: skerry node -join.

-unattended makes the command safe to run repeatedly, as in a job. It succeeds if any of the
nodes already has a cluster, and creates no cluster if another cluster owns the nodes' bucket.

With -restore the cluster starts with the data and settings of a backup. It has the old
cluster's number of groups and replicas, unless flags override them. The -storage flags are for
a backup in a bucket; see: skerry backup -help

` + bucket.TakeOverHelp

// Command returns skerry init.
func Command() cli.Command {
	return cli.Command{
		Name: "init", Summary: "create a cluster from waiting nodes", Detail: initDetail,
		Setup: func(set *flag.FlagSet) cli.Action {
			i := &initialization{now: time.Now, pause: pollPause, look: net.DefaultResolver.LookupNetIP}
			i.client.Timeout = 10 * time.Second
			set.StringVar(&i.nodes, "nodes", "", "`HOST:PORT,...` addresses of all initial nodes (any gRPC address of each; a HOST alone has port 9097)")
			set.IntVar(&i.groups, "groups", 0, "`N` number of data groups, 1 to 1024 (default: about 4 replicas for each node, so 4 groups on 1 or 3 nodes)")
			set.IntVar(&i.streamGroups, "streams.groups", 0,
				"`N` number of groups that share the streams, up to all data groups; 0 chooses enough for each node to hold a replica of such a group")
			set.IntVar(&i.replicationFactor, "replication-factor", 3, "`N` replicas of each data group, if there are enough nodes: 1, 3 or 5")
			set.BoolVar(&i.wait, "wait", true, "wait until all nodes serve requests")
			set.DurationVar(&i.waitTimeout, "wait-timeout", 2*time.Minute,
				"`DURATION` how long to wait for all nodes to serve, and for each node to create its replicas")
			set.DurationVar(&i.client.Timeout, "timeout", 10*time.Second, "`DURATION` how long to try to reach each node")
			set.StringVar(&i.restore, "restore", "", "`BACKUP` restore this backup into the cluster: PLACE/ID, or a PLACE for the newest backup there")
			set.BoolVar(&i.unattended, "unattended", false, "succeed if there is a cluster already, and refuse a bucket that another cluster owns")
			i.flags = set
			i.takeOver, i.places = bucket.TakeOverFlags(set)
			i.client.Security.Declare(set)
			return i.run
		},
	}
}

// initialization holds the flags and state of one run of skerry init.
type initialization struct {
	client                                  client.Client
	nodes                                   string
	groups, streamGroups, replicationFactor int
	wait, unattended                        bool
	waitTimeout                             time.Duration

	// The field restore is the value of -restore, and the field backup is the backup that this value names, or nil. The field reason
	// is the explanation that the cluster records with the restore.
	restore, reason string
	flags           *flag.FlagSet
	places          backup.Places
	backup          *backup.Backup
	takeOver        *bucket.TakeOver
	// supersedes is true if the new cluster replaces the backup's cluster, and false if it is a copy that runs beside it.
	supersedes bool

	now   func() time.Time
	pause func(context.Context) error
	look  func(ctx context.Context, network, host string) ([]netip.Addr, error)
}

func (i *initialization) run(ctx context.Context, std cli.Streams, args []string) error {
	addresses, err := i.check(args)
	if err != nil {
		return err
	}
	if err := i.checkNames(ctx, addresses); err != nil {
		return err
	}
	if err := i.takeOver.Open(ctx); err != nil {
		return err
	}
	if i.restore != "" {
		if err := i.open(ctx, std); err != nil {
			return err
		}
	}
	return i.establish(ctx, std, addresses)
}

func (i *initialization) establish(ctx context.Context, std cli.Streams, addresses []string) error {
	peers, err := dialPeers(i.client, addresses)
	if err != nil {
		return err
	}
	defer peers.close()
	nodes, err := i.greetAll(ctx, std.Out, peers)
	if err != nil {
		return err
	}
	plan, err := planFounding(nodes, i.layout)
	var exists *existsError
	if i.unattended && errors.As(err, &exists) {
		_, err := fmt.Fprintf(std.Out, "\nCluster %s exists: nothing to do.\n", exists.clusterID)
		return err
	}
	if err != nil {
		return err
	}
	if err := i.checkRestore(plan); err != nil {
		return err
	}
	if err := i.takeOver.CheckAccess(ctx, i.clientOf(nodes[0])); err != nil {
		return err
	}
	i.warnUnlessSuperseding(std, plan)
	if plan.again && len(plan.rest) == 0 && i.backup == nil {
		_, err := fmt.Fprintf(std.Out, "\nThese nodes already form cluster %s: nothing to do.\n", plan.clusterID)
		return err
	}
	if err := i.found(ctx, std.Out, peers, plan); err != nil {
		return err
	}
	if i.wait {
		if err := i.awaitReady(ctx, std.Out, peers); err != nil {
			return err
		}
	}
	if i.backup != nil {
		return i.fill(ctx, std, peers, nodes, plan)
	}
	if i.unattended {
		return nil
	}
	return nextSteps(std.Out, nodes, i.client.Security.Given())
}

const maxGroups = 1024

// given returns the names of the flags on the command line.
func (i *initialization) given() map[string]bool {
	given := map[string]bool{}
	i.flags.Visit(func(f *flag.Flag) { given[f.Name] = true })
	return given
}

// check validates the flags and returns the addresses of the nodes.
func (i *initialization) check(args []string) ([]string, error) {
	if len(args) > 0 {
		return nil, flags.Usagef("unexpected argument %q: give all addresses to -nodes, with commas between them", args[0])
	}
	if i.takeOver.Wanted() && i.restore == "" {
		return nil, flags.Usagef("-take-over needs -restore")
	}
	if i.unattended && i.restore != "" {
		return nil, flags.Usagef("-unattended cannot be combined with -restore")
	}
	if i.nodes == "" {
		return nil, flags.Usagef("-nodes is missing: want the addresses of the initial nodes, HOST:PORT,...")
	}
	addresses := strings.Split(i.nodes, ",")
	for at := range addresses {
		addresses[at] = client.WithPort(strings.TrimSpace(addresses[at]), signpost.NodePort)
	}
	if err := checkAddresses(addresses); err != nil {
		return nil, flags.Usagef("-nodes: %w", err)
	}
	if i.groups < 0 || i.groups > maxGroups || i.groups == 0 && i.given()["groups"] {
		return nil, flags.Usagef("-groups is %d: want 1 to 1024", i.groups)
	}
	if most := cmp.Or(i.groups, maxGroups); i.streamGroups < 0 || i.streamGroups > most {
		return nil, flags.Usagef("-streams.groups is %d: want 0 to %d", i.streamGroups, most)
	}
	if i.replicationFactor < 1 || i.replicationFactor > foundersMax || i.replicationFactor%2 == 0 {
		return nil, flags.Usagef("-replication-factor is %d: want 1, 3 or 5: an even number tolerates no more failures than the odd number below it",
			i.replicationFactor)
	}
	if i.client.Timeout <= 0 || i.waitTimeout <= 0 {
		return nil, flags.Usagef("-timeout and -wait-timeout: want more than 0")
	}
	return addresses, nil
}

// greetAll calls Hello on each node to learn its identity.
func (i *initialization) greetAll(ctx context.Context, out io.Writer, peers *peers) ([]greeted, error) {
	nodes := make([]greeted, len(peers.all))
	for at, peer := range peers.all {
		err := i.retryCall(ctx, peer, "Hello", i.client.Timeout, func(ctx context.Context) (err error) {
			nodes[at].hello, err = peer.node.Hello(ctx, &nodev1.HelloRequest{})
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%w; nothing was changed", err)
		}
		nodes[at].address = peer.address
		record := nodes[at].hello.GetNode()
		line := fmt.Sprintf("%s is node %s", peer.address, record.GetNodeId())
		if record.GetZone() != "" {
			line += " in zone " + record.GetZone()
		}
		if _, err := fmt.Fprintln(out, output.OneLine(line)); err != nil {
			return nil, err
		}
	}
	return nodes, nil
}

// layout returns the first range map of a new cluster.
func (i *initialization) layout(nodes []*clusterv1.Node) (*clusterv1.RangeMap, error) {
	created := i.now().UnixNano()
	for _, node := range nodes {
		node.State, node.JoinedAt, node.StateSince = clusterv1.NodeState_NODE_STATE_UP, created, created
	}
	capacity := clusterv1.CapacityOf(nodes, i.replicationFactor)
	groups := cmp.Or(i.groups, max(capacity.Groups, i.streamGroups))
	streams := cmp.Or(i.streamGroups, min(capacity.StreamGroups, groups))
	m, err := layoutCluster(clusterv1.InitialLayout{
		ClusterID: uuid.NewString(), Node: nodes[0], Peers: nodes[1:],
		Groups: groups, StreamGroups: streams, CreatedAt: created,
	}, i.replicationFactor)
	if err == nil && i.backup != nil {
		err = i.backup.Prepare(m, i.reason)
	}
	if err == nil && i.supersedes {
		m.GetCluster().Supersede(i.backup.GetMap().GetCluster()) // if this fails, warnUnlessSuperseding warns later
	}
	return m, err
}

// found sends the new cluster's map to each node in turn, which makes the node a member.
func (i *initialization) found(ctx context.Context, out io.Writer, peers *peers, plan founding) error {
	m := plan.layout
	first := "creating"
	if plan.again {
		first = "resuming the creation of"
	}
	if _, err := fmt.Fprintf(out, "\n%s cluster %s: %s, %s of %s\n", first, plan.clusterID,
		output.Plural(uint64(len(m.GetNodes())), "node"), output.Plural(uint64(len(m.GetGroups())-1), "data group"),
		output.Plural(uint64(replicasOf(m)), "replica")); err != nil {
		return err
	}
	for at, node := range plan.rest {
		peer := peers.at(node.address)
		// Found returns only after the node has created its replicas. That can take long with many groups or a busy disk.
		err := i.retryCall(ctx, peer, "Found", i.waitTimeout, func(ctx context.Context) error {
			_, err := peer.node.Found(ctx, &nodev1.FoundRequest{Map: m, NodeId: node.id(), NeedsFreeBucket: i.unattended && at == 0 && !plan.again})
			if status.Code(err) != codes.FailedPrecondition {
				return err
			}
			// Once a majority of the initial nodes is running, a node that was started with -join may join by itself before this call reaches it.
			if hello, _ := peer.node.Hello(ctx, &nodev1.HelloRequest{}); hello.GetClusterId() == plan.clusterID {
				return nil
			}
			return err
		})
		var failed *peerError
		switch refused := errors.As(err, &failed) && failed.status.Code() == codes.FailedPrecondition; {
		case refused && at == 0 && !plan.again:
			return fmt.Errorf("%w; nothing was changed", err)
		case refused:
			return fmt.Errorf("%w; the cluster is only partly created: fix the cause, and repeat this command", err)
		case err != nil:
			return fmt.Errorf("%w; the cluster is only partly created: repeat this command", err)
		}
		if _, err := fmt.Fprintf(out, "%s has joined\n", node.address); err != nil {
			return err
		}
	}
	return nil
}

// replicasOf returns the number of replicas that each data group has.
func replicasOf(m *clusterv1.RangeMap) int {
	groups := m.GetGroups()
	return len(groups[len(groups)-1].GetReplicas())
}

// retryCall retries an idempotent call while the node is unavailable. Two limits apply. No retry starts after the client's -timeout
// has passed. The parameter "timeout" limits the total time, including the wait for a slow response.
func (i *initialization) retryCall(ctx context.Context, peer *peer, what string, timeout time.Duration, call func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	reach, stop := context.WithTimeout(limited, i.client.Timeout)
	defer stop()
	for {
		err := call(limited)
		if err == nil {
			return nil
		}
		if ctx.Err() != nil {
			return client.ErrInterrupted
		}
		if s := status.Convert(err); s.Code() != codes.Unavailable || i.pause(reach) != nil {
			return &peerError{peer.address, what, s, timeout}
		}
	}
}

func nextSteps(out io.Writer, nodes []greeted, security string) error {
	var join []string
	for _, node := range nodes {
		join = append(join, node.hello.GetNode().GetApiAddress())
	}
	all := strings.Join(join, ",")
	_, err := fmt.Fprintf(out, `
Next:

  skerry status -addr %s%s
  skerry router -join %s     (serves clients; or give nodes a -grpc.address)
  skerry node -join %s ...   (adds a node, on another machine)
`, nodes[0].address, security, all, all)
	return err
}
