// Package bootstrap creates a cluster from waiting nodes, or resumes an interrupted attempt. It has no flags and prints
// nothing. Package recovery uses the same steps for a cluster that is to get a backup.
package bootstrap

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/internal/netfault"
	"github.com/skerrydb/skerry/planner/doctor"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// DefaultWaitTimeout is the default of Options.WaitTimeout.
const DefaultWaitTimeout = 2 * time.Minute

// Options configure the creation of a cluster.
type Options struct {
	// Nodes are the addresses of the waiting nodes.
	Nodes []string
	// If one of these numbers is 0, it is taken from the backup, or else gets a default: groups that suit the number of nodes, and one
	// stream group. A given number of stream groups becomes the setting stream-groups.
	Groups, StreamGroups, ReplicationFactor int
	// DefaultStreamGroups keeps the backup from setting StreamGroups.
	DefaultStreamGroups bool
	// NoWait skips the wait until all nodes serve. WaitTimeout limits that wait, and each node's creation of its replicas.
	NoWait      bool
	WaitTimeout time.Duration
	// Unattended is for automated runs. An existing cluster then counts as success, and a bucket that another cluster owns is an error.
	Unattended bool
}

// Founded is the result of Init.
type Founded struct {
	ClusterID string `json:"cluster_id"`
	// Changed is false if the cluster existed, and no backup was given.
	Changed bool `json:"changed"`
	// Join has the addresses that the nodes advertise, if an empty cluster was created.
	Join []string `json:"join,omitempty"`
}

// Client reaches nodes that may have no cluster yet.
type Client struct {
	// Dial returns a new connection that uses wirecodec. The operation closes it.
	Dial func(address string) (*grpc.ClientConn, error)
	// Timeout limits each call.
	Timeout  time.Duration
	Progress Progress
}

// Progress receives an operation's messages. An error may end the operation.
type Progress interface {
	// Step receives whole lines for the operator, and Warn one line without its newline.
	Step(text string) error
	Warn(line string)
}

func (c *Client) stepf(format string, args ...any) error {
	return c.Progress.Step(fmt.Sprintf(format, args...))
}

// Founding is one creation of a cluster. Its steps are Greet, Plan, Create and Close.
type Founding struct {
	*Client
	Options
	// Prepare, if it is set, adapts the first map of a new cluster.
	Prepare func(*clusterv1.RangeMap) error
	// Refusal completes the error of a step that comes before the cluster is created.
	Refusal func(error) error
	// NeedsStoppedOwner refuses to create the cluster while the owner of its bucket runs.
	NeedsStoppedOwner bool

	// chosenStreamGroups is the operator's number, which a backup does not change.
	chosenStreamGroups int
	peers              peers
	nodes              []greeted
}

// Begin returns a creation that has not called any node yet.
func (c *Client) Begin(o Options) *Founding {
	o.WaitTimeout = cmp.Or(o.WaitTimeout, DefaultWaitTimeout)
	return &Founding{Client: c, Options: o, Refusal: operation.NothingChanged, chosenStreamGroups: o.StreamGroups}
}

// Init creates an empty cluster.
func (c *Client) Init(ctx context.Context, options Options) (Founded, error) {
	f := c.Begin(options)
	defer f.Close()
	if err := f.Greet(ctx); err != nil {
		return Founded{}, err
	}
	plan, err := f.Plan()
	if exists, ok := errors.AsType[*existsError](err); f.Unattended && ok {
		return Founded{ClusterID: exists.clusterID}, f.stepf("\nCluster %s exists: nothing to do.\n", exists.clusterID)
	}
	if err = cmp.Or(err, plan.CheckBackup("")); err != nil {
		return Founded{}, err
	}
	result := Founded{ClusterID: plan.ClusterID, Changed: len(plan.rest) > 0}
	if !result.Changed {
		f.warnOfZones(plan)
		return result, f.stepf("\nThese nodes already form cluster %s: nothing to do.\n", plan.ClusterID)
	}
	if err := f.Create(ctx, plan); err != nil {
		return result, err
	}
	for _, node := range f.nodes {
		result.Join = append(result.Join, node.hello.GetNode().GetApiAddress())
	}
	return result, nil
}

// Plan decides what the greeted nodes need.
func (f *Founding) Plan() (Plan, error) { return planFounding(f.nodes, f.layout) }

// Members returns clients for the nodes of the created cluster by their ids, and the id of the first node.
func (f *Founding) Members(plan Plan) (members map[string]nodev1.NodeServiceClient, first string) {
	members = map[string]nodev1.NodeServiceClient{}
	for at, node := range f.nodes {
		names := nodev1.Names{ClusterID: plan.ClusterID, NodeID: node.id()}
		members[node.id()] = nodev1.NamedClient(f.peers[at].conn, names, true)
	}
	return members, f.nodes[0].id()
}

// Close closes the connections to the nodes.
func (f *Founding) Close() { f.peers.close() }

func (f *Founding) warnOfZones(plan Plan) {
	if cause := doctor.ZoneMajority(plan.Layout.GetNodes(), plan.Layout.GetCluster().GetSettings(), ""); cause != "" {
		f.Progress.Warn("warning: " + cause + "; a group loses its quorum if that zone fails")
	}
}

// Greet connects to the nodes, and calls Hello on each to learn its identity.
func (f *Founding) Greet(ctx context.Context) (err error) {
	if f.peers, err = f.dialPeers(f.Nodes); err != nil {
		return err
	}
	for _, peer := range f.peers {
		hello, err := f.hello(ctx, peer)
		if err != nil {
			return f.Refusal(err)
		}
		f.nodes = append(f.nodes, greeted{peer.address, hello})
		record := hello.GetNode()
		line := fmt.Sprintf("%s is node %s", peer.address, record.GetNodeId())
		if record.GetZone() != "" {
			line += " in zone " + record.GetZone()
		}
		if err := f.stepf("%s\n", netfault.OneLine(line)); err != nil {
			return err
		}
	}
	return nil
}

// layout returns the first range map of a new cluster.
func (f *Founding) layout(nodes []*clusterv1.Node) (*clusterv1.RangeMap, error) {
	created := time.Now().UnixNano()
	factor := cmp.Or(f.ReplicationFactor, new(clusterv1.Settings).ReplicationFactorOrDefault())
	for _, node := range nodes {
		node.State, node.JoinedAt, node.StateSince = clusterv1.NodeState_NODE_STATE_UP, created, created
	}
	capacity := clusterv1.CapacityOf(nodes, factor)
	groups := cmp.Or(f.Groups, max(capacity.Groups, f.StreamGroups))
	m, err := layoutCluster(clusterv1.InitialLayout{
		ClusterID: uuid.New().String(), Node: nodes[0], Peers: nodes[1:],
		Groups: groups, StreamGroups: cmp.Or(f.StreamGroups, 1), CreatedAt: created,
	}, factor)
	if err == nil && f.Prepare != nil {
		err = f.Prepare(m)
	}
	if err == nil && (f.chosenStreamGroups > 0 || f.DefaultStreamGroups) {
		m.GetCluster().ChooseStreamGroups(f.chosenStreamGroups)
	}
	return m, err
}

// Create sends the new cluster's map to each node in turn, which makes the node a member. It then waits
// until all serve.
func (f *Founding) Create(ctx context.Context, plan Plan) error {
	f.warnOfZones(plan)
	m := plan.Layout
	last := m.GetGroups()[len(m.GetGroups())-1] // All data groups have the same number of replicas.
	first := "creating"
	if plan.again {
		first = "resuming the creation of"
	}
	if err := f.stepf("\n%s cluster %s: %s, %s of %s\n", first, plan.ClusterID,
		operation.Plural(uint64(len(m.GetNodes())), "node"), operation.Plural(uint64(len(m.GetGroups())-1), "data group"),
		operation.Plural(uint64(len(last.GetReplicas())), "replica")); err != nil {
		return err
	}
	for at, node := range plan.rest {
		peer, caller := f.peers.at(node.address), *f.Client
		creates := at == 0 && !plan.again
		request := &nodev1.FoundRequest{Map: m, NodeId: node.id(), NeedsFreeBucket: f.Unattended && creates}
		if creates && f.NeedsStoppedOwner {
			_ = f.Progress.Step("checking that the bucket's owner has stopped, which takes up to 30 s\n")
			request.NeedsStoppedOwner = true
			caller.Timeout += operation.TakeOverWait
		}
		// Found returns only after the node has created its replicas. That can take long with many groups or a busy disk.
		err := caller.retryCall(ctx, peer, "Found", f.WaitTimeout, func(ctx context.Context) error {
			_, err := peer.node.Found(ctx, request)
			if status.Code(err) != codes.FailedPrecondition {
				return err
			}
			// Once a majority of the initial nodes is running, a node that was started with -join may join by itself before this call reaches it.
			if hello, _ := peer.node.Hello(ctx, &nodev1.HelloRequest{}); hello.GetClusterId() == plan.ClusterID {
				return nil
			}
			return err
		})
		var failed *peerError
		switch refused := errors.As(err, &failed) && failed.status.Code() == codes.FailedPrecondition; {
		case refused && creates:
			return f.Refusal(err)
		case refused:
			return fmt.Errorf("%w; the cluster is only partly created: fix the cause, and repeat this command", err)
		case err != nil:
			return fmt.Errorf("%w; the cluster is only partly created: repeat this command", err)
		}
		if err := f.stepf("%s has joined\n", node.address); err != nil {
			return err
		}
	}
	if f.NoWait {
		return nil
	}
	return f.awaitReady(ctx)
}
