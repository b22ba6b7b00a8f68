package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/base/signpost"
	"github.com/skerrydb/skerry/cmd/internal/bootstrap"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// retireTimeout is how long a node may take to stop and restart with an empty data directory.
const retireTimeout = 2 * time.Minute

// survivor is a node that responded. Its client sends the node id and the cluster id with each call, so that no other node accepts the call.
type survivor struct {
	nodev1.NodeServiceClient
	address, cluster string
	hello            *nodev1.HelloResponse
}

// greet connects to a node. The connection stays open until ctx ends. The returned survivor has the address of the node API, even if
// the caller gave another port of the node.
func (r *recovery) greet(ctx context.Context, address string) (*survivor, error) {
	c := r.at(signpost.WithPort(strings.TrimSpace(address), signpost.NodePort))
	conn, err := c.Dial(c.Addr)
	if err != nil {
		return nil, err
	}
	reached := c.Addr
	hello, err := call(ctx, c, nodev1.NamedClient(conn, nodev1.Names{}, false).Hello, &nodev1.HelloRequest{}, signpost.Reached(&reached))
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	names := nodev1.Names{ClusterID: hello.GetClusterId(), NodeID: hello.GetNode().GetNodeId()}
	return &survivor{nodev1.NamedClient(conn, names, false), reached, names.ClusterID, hello}, nil
}

// greetAny is like greet, but also accepts a router's address. It then returns one of the router's nodes that belongs to a
// cluster.
func (r *recovery) greetAny(ctx context.Context, address string) (*survivor, error) {
	p, err := r.greet(ctx, address)
	var failed *operation.Error
	if !errors.As(err, &failed) {
		return p, err
	}
	referral, _ := signpost.In(failed.Status)
	if !referral.ToNodes {
		return nil, err
	}
	greeted := make(chan *survivor, len(referral.Addresses))
	for _, node := range referral.Addresses {
		go func() {
			p, _ := r.greet(ctx, node) // errors are expected, since most nodes are lost
			greeted <- p
		}()
	}
	for range referral.Addresses {
		p := <-greeted
		if p != nil && p.cluster != "" && (referral.From.Cluster == "" || referral.From.Cluster == p.cluster) {
			return r.greet(ctx, p.hello.GetNode().GetApiAddress()) // reconnect by the node's own address: a -join name may cover several nodes
		}
	}
	return nil, fmt.Errorf("%s is a router, and none of its nodes answers (%s): start a surviving node; "+
		"to resume a recovery, repeat the command with the same -to and -confirm",
		address, strings.Join(referral.Addresses, ", "))
}

// RecoverCluster creates a new cluster from the surviving nodes, or resumes an interrupted attempt. It finds the survivors through the
// given addresses. The new cluster has the layout of the old one, supersedes it, and becomes the owner of the bucket.
func (c *Client) RecoverCluster(ctx context.Context, from []string, options RecoverOptions) error {
	r := &recovery{c, options}
	r.TakeOver.Supersede = cmp.Or(r.TakeOver.Supersede, r.Confirm) // The operator has named the old cluster.
	if err := r.TakeOver.checkHasBlocks(ctx); err != nil {
		return operation.NothingChanged(err)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	b, begun := r.begun(ctx)
	if !begun {
		var err error
		if b, err = r.saveRemains(ctx, from); err != nil {
			return unlessDryRun(err)
		}
	}
	if err := r.TakeOver.checkBackup(ctx, b); err != nil {
		return err
	}
	why := strings.TrimSuffix(r.Actor+": "+r.Reason, ": ")
	var addresses []string
	var retiring errgroup.Group
	for _, node := range b.GetSurvivors() {
		addresses = append(addresses, node.GetApiAddress())
		retiring.Go(func() error { return r.retire(ctx, node.GetApiAddress(), b, why) })
	}
	if err := retiring.Wait(); err != nil {
		return fmt.Errorf("%w; the recovery is not complete: repeat this command, or use other nodes: %s",
			operation.Interrupted(ctx, err), shell.Command("init -restore ? -nodes HOST:PORT,...", b.Name()))
	}
	// At most MaxReplicas survivors create the new cluster. The others join it later, through their -join addresses.
	founders := bootstrap.Options{Nodes: addresses[:min(len(addresses), clusterv1.MaxReplicas)]}
	i := &restoration{Client: c, founding: c.Bootstrap().Begin(founders), TakeOver: r.TakeOver}
	i.founding.Refusal = func(err error) error { // The survivors have left their cluster by now.
		return fmt.Errorf("%w; the recovery is not complete: repeat this command", err)
	}
	i.restores(b, why, true)
	_, err := i.establish(ctx)
	return err
}

// begun returns the backup that an interrupted recovery made. It reports true if a surviving node has already left the old cluster.
// In that case the recovery must reuse this backup instead of making a new one, because the node that left may have had the most
// up-to-date replicas.
func (r *recovery) begun(ctx context.Context) (backup.Backup, bool) {
	store, err := r.Places.Existing(r.To)
	if err != nil || r.Confirm == "" || r.DryRun {
		return backup.Backup{}, false
	}
	entries, _ := store.List(ctx) // if listing fails, saving will also fail and report the error
	for _, e := range slices.Backward(entries) {
		if b, err := store.Open(ctx, e); err == nil && e.Cluster == r.Confirm && b.GetKind() == nodev1.Manifest_KIND_REMAINS {
			return b, slices.ContainsFunc(b.GetSurvivors(), func(node *clusterv1.Node) bool {
				p, err := r.greet(ctx, node.GetApiAddress())
				return err == nil && p.cluster != e.Cluster
			})
		}
	}
	return backup.Backup{}, false
}

func (r *recovery) saveRemains(ctx context.Context, from []string) (backup.Backup, error) {
	left, err := r.survivors(ctx, from)
	if err != nil {
		return backup.Backup{}, err
	}
	m, err := r.lastMap(ctx, left)
	if err != nil {
		return backup.Backup{}, err
	}
	options := backup.Options{
		Kind: nodev1.Manifest_KIND_REMAINS, Map: func(context.Context) (*clusterv1.RangeMap, error) { return m, nil },
		Reach: func(id string) (backup.Node, error) {
			if left[id] == nil {
				return nil, errors.New("the node is lost")
			}
			return left[id], nil
		},
	}
	for _, g := range m.GetGroups() {
		options.Lost = append(options.Lost, g.GetGroupId())
	}
	r.say("cluster %s, as of map version %d:", m.GetCluster().GetClusterId(), m.GetCluster().GetMapVersion())
	for _, node := range m.GetNodes() {
		switch p := left[node.GetNodeId()]; {
		case node.Gone():
		case p == nil:
			r.say("node %s at %s does not answer", node.GetNodeId(), node.GetApiAddress())
		default:
			r.say("node %s at %s has survived", node.GetNodeId(), p.address)
			if err := r.TakeOver.checkAccess(ctx, r.at(p.address)); err != nil {
				return backup.Backup{}, operation.NothingChanged(err)
			}
			options.Survivors = append(options.Survivors, &clusterv1.Node{NodeId: node.GetNodeId(), ApiAddress: p.address})
		}
	}
	r.say("")
	return r.save(ctx, m, options, func(node string) bool { return left[node] != nil }, []string{
		"the surviving nodes set their data aside, create a cluster with a new id, and restore that backup: each node needs disk space for a second copy",
		"the other nodes can only join with empty data directories, and routers must be restarted",
	})
}

// survivors returns, by id, the nodes at the given addresses and all other nodes of their cluster that respond.
func (r *recovery) survivors(ctx context.Context, from []string) (map[string]*survivor, error) {
	left, others, cluster := map[string]*survivor{}, map[string]bool{}, ""
	for _, address := range from {
		p, err := r.greetAny(ctx, address)
		var failed *operation.Error
		switch {
		case errors.As(err, &failed):
			return nil, fmt.Errorf("no node answers at %s (%s): start a surviving node, and give its -node.address", address, failed.Short())
		case err != nil:
			return nil, err
		case p.cluster == "":
			return nil, fmt.Errorf("the node at %s has no cluster: name a node that has data; "+
				"to resume a recovery, repeat the command with the same -to and -confirm", address)
		case cluster != "" && p.cluster != cluster:
			return nil, fmt.Errorf("the nodes of -from belong to clusters %s and %s: give the nodes of only one cluster", cluster, p.cluster)
		}
		left[p.hello.GetNode().GetNodeId()], cluster = p, p.cluster
		for _, node := range p.hello.GetNodes() {
			others[node.GetApiAddress()] = true
		}
	}
	var mu sync.Mutex
	var asking sync.WaitGroup
	for address := range others {
		asking.Go(func() {
			p, err := r.greet(ctx, address)
			mu.Lock()
			defer mu.Unlock()
			if err == nil && p.cluster == cluster && left[p.hello.GetNode().GetNodeId()] == nil {
				left[p.hello.GetNode().GetNodeId()] = p
			}
		})
	}
	asking.Wait()
	return left, nil
}

// lastMap returns the newest map that a survivor has. It fails if the directory group still has a majority.
func (r *recovery) lastMap(ctx context.Context, left map[string]*survivor) (*clusterv1.RangeMap, error) {
	best := slices.MaxFunc(slices.Collect(maps.Values(left)), func(a, b *survivor) int { return int(a.hello.GetMapVersion()) - int(b.hello.GetMapVersion()) })
	ctx, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel()
	var update *clusterv1.MapUpdate
	watch, err := best.WatchMap(ctx, &nodev1.WatchMapRequest{})
	if err == nil {
		update, err = watch.Recv()
	}
	if err != nil {
		return nil, fmt.Errorf("the node at %s did not return its range map: %s", best.address, status.Convert(err).Message())
	}
	m, err := clusterv1.NewMap(update.GetSnapshot())
	if err != nil {
		return nil, err
	}
	voters := m.Group(clusterv1.DirectoryGroup).Voters()
	there := slices.DeleteFunc(slices.Clone(voters), func(v *clusterv1.Replica) bool {
		return left[v.GetNodeId()] == nil || directoryStopped(ctx, left[v.GetNodeId()])
	})
	if 2*len(there) > len(voters) {
		return nil, fmt.Errorf("the directory group has a quorum, %d of %d voters answer: see skerry doctor; to recover a data group that has no quorum: "+
			"skerry recover GROUP", len(there), len(voters))
	}
	return m.Proto(), nil
}

// retire makes the node at an address leave the old cluster, and waits until it has left.
func (r *recovery) retire(ctx context.Context, address string, b backup.Backup, why string) error {
	accepted := false
	err := retry.Transient(ctx, retireTimeout, func() error {
		ctx, cancel := context.WithTimeout(ctx, retireTimeout)
		defer cancel()
		switch p, err := r.greet(ctx, address); {
		case err != nil:
			return status.Error(codes.Unavailable, "the node does not answer")
		case p.cluster != b.Cluster():
			return nil
		case !accepted:
			if _, err := p.Retire(ctx, &nodev1.RetireRequest{ClusterId: b.Cluster(), Reason: why + "; saved as " + b.Name()}); err != nil {
				return err
			}
			accepted = true
		}
		return status.Error(codes.Unavailable, "the node has not left its old cluster yet")
	})
	if err != nil {
		return fmt.Errorf("%s: %s", address, status.Convert(err).Message())
	}
	return nil
}

// directoryStopped reports whether the node's replica of the directory group has stopped permanently.
func directoryStopped(ctx context.Context, node nodev1.NodeServiceClient) bool {
	answer, _ := node.GroupStatus(ctx, &nodev1.GroupStatusRequest{}) // on an error, the replica counts as running
	return slices.ContainsFunc(answer.GetReplicas(), func(r *nodev1.GroupReplica) bool {
		return r.GetGroupId() == clusterv1.DirectoryGroup && r.GetFailure() != nil && r.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED
	})
}
