package membership

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/loops"
	"github.com/skerrydb/skerry/shardgroup/internal/raft"
	"github.com/skerrydb/skerry/statemachine"
)

const (
	// followInterval is how often the local directory replica is read even without a change notification.
	followInterval = 5 * time.Second
	// followRetry is the delay before another node is asked for the map.
	followRetry = 500 * time.Millisecond
)

// followMap updates the node's copy of the map from the local directory replica, or else by watching another node. The copy may lag,
// but its version never decreases.
func (c *common) followMap(ctx context.Context) {
	for ctx.Err() == nil {
		if g := c.host.Replica(clusterv1.DirectoryGroup); g != nil {
			c.followLocal(ctx, g)
			continue
		}
		if err := c.followRemote(ctx); err != nil && ctx.Err() == nil {
			c.log.Debug("cannot watch the range map", zap.Error(err))
			loops.Pause(ctx, followRetry)
		}
	}
}

// followLocal reads the map from the local replica once, and waits for the next change.
func (c *common) followLocal(ctx context.Context, g *raft.Replica) {
	if answer, err := g.ReadStale(statemachine.ReadMap{}); err == nil {
		if m := answer.(*clusterv1.RangeMap); m != nil {
			c.takeMap(m)
		}
	}
	loops.PauseUnless(ctx, followInterval, c.applied)
}

// takeMap installs a map if it is newer than the node's current map.
func (c *common) takeMap(m *clusterv1.RangeMap) {
	if c.cluster.ClusterID() == "" {
		return // During skerry init, another founder's map can arrive before this node has its cluster.
	}
	if m.GetCluster().GetClusterId() != c.cluster.ClusterID() {
		c.log.Error("received the range map of another cluster", zap.String("cluster", m.GetCluster().GetClusterId()))
		return
	}
	before := c.cluster.Maps.Version()
	if err := c.cluster.Maps.Offer(m); err != nil {
		c.log.Error("cannot use the range map", zap.Uint64("version", m.GetCluster().GetMapVersion()), zap.Error(err))
		return
	}
	if c.cluster.Maps.Version() != before {
		c.cluster.Book.Follow(m.GetNodes())
		c.options.MapVersion.Set(float64(c.cluster.Maps.Version()))
		if own := c.cluster.Map().Node(c.cluster.Record.GetNodeId()); own != nil && own.GetRaftAddress() == "" && own.GetBoots() == c.cluster.Record.GetBoots() {
			c.registered.Store(false) // the directory has cleared this node's address, so register again
		}
		loops.Wake(c.kick)
		c.reportChanges(m)
	}
}

// followRemote watches another node's map until the stream ends or this node gets a directory replica.
func (c *common) followRemote(ctx context.Context) error {
	address := c.someAddress(ctx)
	if address == "" {
		return fmt.Errorf("%w: no other node is known", fault.ErrNotReady)
	}
	client, err := c.cluster.PeerAt(address)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	c.background.Go(func() {
		c.untilDirectory(ctx)
		cancel()
	})
	current := c.cluster.Map()
	stream, err := client.WatchMap(ctx, &nodev1.WatchMapRequest{Version: c.cluster.Maps.Version()})
	if err != nil {
		return err
	}
	for {
		update, err := stream.Recv()
		if err != nil {
			return err
		}
		m := update.GetSnapshot()
		if delta := update.GetDelta(); delta != nil {
			if current == nil {
				return fmt.Errorf("%s sent changes to the range map without sending the whole map first", address)
			}
			if m, err = clusterv1.Apply(current.Proto(), delta); err != nil {
				return err
			}
		}
		if id := m.GetCluster().GetClusterId(); id != c.cluster.ClusterID() {
			return fmt.Errorf("%w: %s sends the range map of cluster %q", fault.ErrOtherCluster, address, id)
		}
		c.takeMap(m)
		current = c.cluster.Map()
	}
}

// untilDirectory returns when this node has a replica of the directory, or the
// context ends.
func (c *common) untilDirectory(ctx context.Context) {
	for ctx.Err() == nil && c.host.Replica(clusterv1.DirectoryGroup) == nil {
		loops.Pause(ctx, followRetry)
	}
}

// someAddress picks a random node to contact. It prefers nodes with a directory replica, but sometimes also considers the other known
// and configured addresses.
func (c *common) someAddress(ctx context.Context) string {
	addresses := c.directoryAddresses()
	if len(addresses) == 0 || rand.IntN(4) == 0 {
		addresses = append(addresses, c.allAddresses(ctx)...)
	}
	if len(addresses) == 0 {
		return ""
	}
	return addresses[rand.IntN(len(addresses))]
}

// directoryAddresses returns the addresses of the other nodes with a directory replica. The order is random, so that a hung node is
// not always tried first.
func (c *common) directoryAddresses() []string {
	m := c.cluster.Map()
	if m == nil {
		return nil
	}
	var addresses []string
	for _, replica := range m.Group(clusterv1.DirectoryGroup).GetReplicas() {
		if address := c.cluster.Book.API(replica.GetNodeId()); address != "" && replica.GetNodeId() != c.cluster.Record.GetNodeId() {
			addresses = append(addresses, address)
		}
	}
	return sample(addresses, len(addresses))
}

// allAddresses returns the addresses of all other known nodes that were not removed, and the configured join addresses.
func (c *common) allAddresses(ctx context.Context) []string {
	var addresses []string
	seen := map[string]bool{c.options.APIAddress: true, "": true}
	add := func(address string) {
		if !seen[address] {
			seen[address] = true
			addresses = append(addresses, address)
		}
	}
	m := c.cluster.Map()
	for _, node := range c.cluster.Book.All() {
		if m == nil || m.Node(node.GetNodeId()).GetState() != clusterv1.NodeState_NODE_STATE_REMOVED {
			add(node.GetApiAddress())
		}
	}
	for _, address := range c.joinAddresses(ctx) {
		add(address)
	}
	return addresses
}

// LeaderNode returns the id of the node that leads a group, or "" if this node does not know the leader.
func (c *common) LeaderNode(groupID uint64) string {
	leader, m := c.host.LeaderOf(groupID), c.cluster.Map()
	if leader == 0 || m == nil {
		return ""
	}
	return m.Group(groupID).Replica(leader).GetNodeId()
}

// forward tries a call on the nodes with a directory replica, until one of them responds.
func forward[A any](ctx context.Context, c *common, call func(context.Context, nodev1.NodeServiceClient) (A, error)) (A, error) {
	var none A
	faults := []error{fmt.Errorf("%w: this node runs no replica of the directory group", fault.ErrNotReady)}
	for _, address := range c.directoryAddresses() {
		attempt, cancel := context.WithTimeout(ctx, c.host.Stretch(meetTimeout))
		client, err := c.cluster.PeerAt(address)
		var answer A
		if err == nil {
			answer, err = call(attempt, client)
		}
		cancel()
		if err == nil || ctx.Err() != nil || isRefusal(err) {
			return answer, err
		}
		faults = append(faults, err)
	}
	return none, fault.ToStatus(errors.Join(faults...), clusterv1.DirectoryGroup)
}
