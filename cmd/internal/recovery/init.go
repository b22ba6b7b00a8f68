package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"
	"uuid"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/internal/netfault"
	"github.com/skerrydb/skerry/planner/doctor"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// DefaultWaitTimeout is the default of InitOptions.WaitTimeout.
const DefaultWaitTimeout = 2 * time.Minute

// InitOptions configure the creation of a cluster.
type InitOptions struct {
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
	// Restore names the backup to load, if any. TakeOver applies only with a backup.
	Restore  string
	TakeOver TakeOver
}

// Founded is the result of Init.
type Founded struct {
	ClusterID string `json:"cluster_id"`
	// Changed is false if the cluster existed, and no backup was given.
	Changed bool `json:"changed"`
	// Join has the addresses that the nodes advertise, if an empty cluster was created.
	Join []string `json:"join,omitempty"`
}

// initialization is one creation of a cluster.
type initialization struct {
	*Client
	InitOptions
	// backup is nil for an empty cluster. reason is the explanation that the cluster records with the restore.
	backup *backup.Backup
	reason string
	// supersedes is true if the new cluster replaces the backup's cluster, and false if it is a copy that runs beside it.
	supersedes bool
	displaced  *clusterv1.Cluster // see TakeOver.displaced
	result     Founded
	// chosenStreamGroups is the operator's number, which a backup does not change.
	chosenStreamGroups int
}

func (c *Client) initialization(options InitOptions) *initialization {
	options.WaitTimeout = cmp.Or(options.WaitTimeout, DefaultWaitTimeout)
	return &initialization{Client: c, InitOptions: options, chosenStreamGroups: options.StreamGroups}
}

// Init creates a cluster from waiting nodes and loads the backup into it, or resumes an interrupted attempt.
func (c *Client) Init(ctx context.Context, options InitOptions) (Founded, error) {
	i := c.initialization(options)
	if i.Restore != "" {
		if err := i.open(ctx); err != nil {
			return Founded{}, err
		}
	}
	err := i.establish(ctx)
	return i.result, err
}

func (i *initialization) establish(ctx context.Context) error {
	peers, err := i.dialPeers(i.Nodes)
	if err != nil {
		return err
	}
	defer peers.close()
	nodes, err := i.greetAll(ctx, peers)
	if err != nil {
		return err
	}
	if i.supersedes {
		if i.displaced, err = i.TakeOver.displaced(ctx, *i.backup); err != nil {
			return err
		}
	}
	plan, err := planFounding(nodes, i.layout)
	if exists, ok := errors.AsType[*existsError](err); i.Unattended && ok {
		i.result.ClusterID = exists.clusterID
		return i.stepf("\nCluster %s exists: nothing to do.\n", exists.clusterID)
	}
	if err != nil {
		return err
	}
	if err := i.checkRestore(plan); err != nil {
		return err
	}
	if err := i.TakeOver.checkAccess(ctx, i.at(nodes[0].address)); err != nil {
		return i.refusal(err)
	}
	i.warnUnlessSuperseding(plan)
	if cause := doctor.ZoneMajority(plan.layout.GetNodes(), plan.layout.GetCluster().GetSettings(), ""); cause != "" {
		i.Progress.Warn("warning: " + cause + "; a group loses its quorum if that zone fails")
	}
	i.result = Founded{ClusterID: plan.clusterID, Changed: !plan.again || len(plan.rest) > 0 || i.backup != nil}
	if !i.result.Changed {
		return i.stepf("\nThese nodes already form cluster %s: nothing to do.\n", plan.clusterID)
	}
	if err := i.found(ctx, peers, plan); err != nil {
		return err
	}
	if !i.NoWait {
		if err := i.awaitReady(ctx, peers); err != nil {
			return err
		}
	}
	if i.backup != nil {
		return i.fill(ctx, peers, nodes, plan)
	}
	for _, node := range nodes {
		i.result.Join = append(i.result.Join, node.hello.GetNode().GetApiAddress())
	}
	return nil
}

// refusal completes the error of a step that comes before the cluster is created.
func (i *initialization) refusal(err error) error {
	if i.backup != nil && i.Restore == "" { // A recovery has made the survivors leave their cluster by now.
		return fmt.Errorf("%w; the recovery is not complete: repeat this command", err)
	}
	return nothingChanged(err)
}

// greetAll calls Hello on each node to learn its identity.
func (i *initialization) greetAll(ctx context.Context, peers peers) ([]greeted, error) {
	nodes := make([]greeted, len(peers))
	for at, peer := range peers {
		hello, err := i.hello(ctx, peer)
		if err != nil {
			return nil, i.refusal(err)
		}
		nodes[at] = greeted{peer.address, hello}
		record := nodes[at].hello.GetNode()
		line := fmt.Sprintf("%s is node %s", peer.address, record.GetNodeId())
		if record.GetZone() != "" {
			line += " in zone " + record.GetZone()
		}
		if err := i.stepf("%s\n", netfault.OneLine(line)); err != nil {
			return nil, err
		}
	}
	return nodes, nil
}

// layout returns the first range map of a new cluster.
func (i *initialization) layout(nodes []*clusterv1.Node) (*clusterv1.RangeMap, error) {
	created := time.Now().UnixNano()
	factor := cmp.Or(i.ReplicationFactor, new(clusterv1.Settings).ReplicationFactorOrDefault())
	for _, node := range nodes {
		node.State, node.JoinedAt, node.StateSince = clusterv1.NodeState_NODE_STATE_UP, created, created
	}
	capacity := clusterv1.CapacityOf(nodes, factor)
	groups := cmp.Or(i.Groups, max(capacity.Groups, i.StreamGroups))
	m, err := layoutCluster(clusterv1.InitialLayout{
		ClusterID: uuid.New().String(), Node: nodes[0], Peers: nodes[1:],
		Groups: groups, StreamGroups: cmp.Or(i.StreamGroups, 1), CreatedAt: created,
	}, factor)
	if err == nil && i.backup != nil {
		err = i.backup.Prepare(m, i.reason)
	}
	if err == nil && (i.chosenStreamGroups > 0 || i.DefaultStreamGroups) {
		m.GetCluster().ChooseStreamGroups(i.chosenStreamGroups)
	}
	if err == nil && i.supersedes {
		m.GetCluster().Supersede(i.displaced) // if this fails, warnUnlessSuperseding warns later
	}
	return m, err
}

// found sends the new cluster's map to each node in turn, which makes the node a member.
func (i *initialization) found(ctx context.Context, peers peers, plan founding) error {
	m := plan.layout
	last := m.GetGroups()[len(m.GetGroups())-1] // All data groups have the same number of replicas.
	first := "creating"
	if plan.again {
		first = "resuming the creation of"
	}
	if err := i.stepf("\n%s cluster %s: %s, %s of %s\n", first, plan.clusterID,
		operation.Plural(uint64(len(m.GetNodes())), "node"), operation.Plural(uint64(len(m.GetGroups())-1), "data group"),
		operation.Plural(uint64(len(last.GetReplicas())), "replica")); err != nil {
		return err
	}
	for at, node := range plan.rest {
		peer, caller := peers.at(node.address), *i.Client
		creates := at == 0 && !plan.again
		request := &nodev1.FoundRequest{Map: m, NodeId: node.id(), NeedsFreeBucket: i.Unattended && creates}
		if creates && i.supersedes && !m.GetCluster().Supersedes(i.TakeOver.Supersede) {
			i.say("checking that the bucket's owner has stopped, which takes up to 30 s")
			request.NeedsStoppedOwner = true
			caller.Timeout += operation.TakeOverWait
		}
		// Found returns only after the node has created its replicas. That can take long with many groups or a busy disk.
		err := caller.retryCall(ctx, peer, "Found", i.WaitTimeout, func(ctx context.Context) error {
			_, err := peer.node.Found(ctx, request)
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
		case refused && creates:
			return i.refusal(err)
		case refused:
			return fmt.Errorf("%w; the cluster is only partly created: fix the cause, and repeat this command", err)
		case err != nil:
			return fmt.Errorf("%w; the cluster is only partly created: repeat this command", err)
		}
		if err := i.stepf("%s has joined\n", node.address); err != nil {
			return err
		}
	}
	return nil
}
