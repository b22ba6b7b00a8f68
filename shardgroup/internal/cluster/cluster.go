// Package cluster holds a node's view of its cluster: its own identity, the map, and the addresses of the other nodes. It also
// reads and writes the small files in the data directory that store this state.
package cluster

import (
	"cmp"
	"fmt"
	"sync"

	"go.uber.org/zap"

	"github.com/skerrydb/skerry/internal/events"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/durable"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// Cluster is a node's view of its cluster: its own identity, the map, and the addresses of the other nodes.
type Cluster struct {
	options Options
	// Record describes this node, as it is registered in the directory.
	Record *clusterv1.Node
	Maps   *mapFeed
	Book   *addressBook
	log    *zap.Logger

	raising sync.Mutex // serializes changes of the data directory's format

	mu       sync.RWMutex
	identity Identity
	founding *clusterv1.RangeMap // the cluster's first map; nil unless this node bootstrapped the cluster
}

// Options describe the node, and how it reaches other nodes.
type Options struct {
	DataDir string
	// Record describes this node, as it is registered in the directory.
	Record *clusterv1.Node
	// SetAddress is called when the Raft address of a node changes.
	SetAddress func(nodeID, address string)
	// Peers returns a client for whichever node is at an address. NamedPeers, if not nil, returns a client whose calls carry the
	// cluster id and node id of the intended target.
	Peers      func(address string) (nodev1.NodeServiceClient, error)
	NamedPeers func(address string, meant nodev1.Names, demanded bool) (nodev1.NodeServiceClient, error)
}

// New returns a Cluster with the data directory's identity and no map yet.
func New(options Options, id Identity, log *zap.Logger) *Cluster {
	c := &Cluster{options: options, identity: id, Record: options.Record, Book: NewAddressBook(options.Record, options.SetAddress), log: log}
	c.Maps = newMapFeed(func(m *clusterv1.RangeMap) error { return c.saveMap(mapFile, m) })
	return c
}

// ID returns the node's identity.
func (c *Cluster) ID() string { return c.currentIdentity().NodeID }

// ClusterID returns the identity of the node's cluster, empty before it has one.
func (c *Cluster) ClusterID() string { return c.currentIdentity().ClusterID }

func (c *Cluster) currentIdentity() Identity {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.identity
}

// Restoring reports whether, according to the node's map, a restore or recovery is still rebuilding the index or catching up with the bucket.
func (c *Cluster) Restoring() bool {
	m := c.Map()
	return m != nil && m.Proto().GetCluster().GetRestoration().Open()
}

// Map returns the map as the node knows it, or nil.
func (c *Cluster) Map() *clusterv1.Map { return c.Maps.known() }

// Watch returns the Cluster record of the node's map (nil if there is no map yet), and a channel that is closed when the map changes.
func (c *Cluster) Watch() (*clusterv1.Cluster, <-chan struct{}) {
	c.Maps.mu.Lock()
	defer c.Maps.mu.Unlock()
	if c.Maps.current == nil {
		return nil, c.Maps.changed
	}
	return c.Maps.current.Proto().GetCluster(), c.Maps.changed
}

// FirstMap returns the first map of the cluster, or nil unless this node bootstrapped the cluster.
func (c *Cluster) FirstMap() *clusterv1.RangeMap {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.founding
}

// Begin loads or creates the cluster's first map if this node bootstraps the cluster, and completes a bootstrap that a crash interrupted. own is the map in
// the node's replica of the directory. first builds the map of a new cluster, and is nil if the node does not bootstrap one.
func (c *Cluster) Begin(own *clusterv1.RangeMap, first func() (*clusterv1.RangeMap, error)) error {
	stored, err := loadFounding(c.options.DataDir)
	if err != nil {
		return err
	}
	c.founding = stored
	switch {
	case stored != nil && c.identity.ClusterID == "":
		// The node accepted a bootstrap request and then crashed. The caller may have seen the acceptance, so complete the bootstrap.
		c.identity, err = c.identity.Join(c.options.DataDir, stored.GetCluster().GetClusterId(), len(stored.GetNodes()))
		return err
	case stored != nil:
		return c.check(stored)
	case c.identity.ClusterID == "" || first == nil:
		return nil
	}
	known, err := c.newestMap(own)
	if err != nil || known != nil {
		return err
	}
	m, err := first()
	if err != nil {
		return err
	}
	c.founding = m
	return c.saveMap(foundingFile, m)
}

// Remember loads the node's last known map: the newer of the map file and own, which comes from the node's replica of the directory.
func (c *Cluster) Remember(own *clusterv1.RangeMap) error {
	m, err := c.newestMap(own)
	if err != nil {
		return err
	}
	m = cmp.Or(m, c.FirstMap())
	if m == nil && c.identity.Founders > 0 {
		return fmt.Errorf("%w %s: the creation of a cluster of %d nodes was started in this directory, but not completed: "+
			"repeat the creation with the same settings, or start with an empty directory",
			fault.ErrDataDir, c.options.DataDir, c.identity.Founders)
	}
	if m == nil {
		return nil
	}
	if err := c.Maps.Offer(m); err != nil {
		return err
	}
	c.Book.Follow(m.GetNodes())
	return nil
}

// newestMap returns the given map or the one in the map file, whichever is newer. It returns nil if there is neither.
func (c *Cluster) newestMap(own *clusterv1.RangeMap) (*clusterv1.RangeMap, error) {
	m, err := loadMapFile(c.options.DataDir, mapFile)
	if err != nil {
		return nil, err
	}
	if own.GetCluster().GetMapVersion() > m.GetCluster().GetMapVersion() {
		m = own
	}
	if m == nil {
		return nil, nil
	}
	return m, c.check(m)
}

// check verifies that a stored map belongs to the cluster that the identity file names.
func (c *Cluster) check(stored *clusterv1.RangeMap) error {
	if id := c.ClusterID(); stored.GetCluster().GetClusterId() != id {
		return fault.Unidentified(c.options.DataDir, "%s names cluster %s, but the data in the directory belongs to cluster %s",
			identityFile, id, stored.GetCluster().GetClusterId())
	}
	return nil
}

// Join makes a waiting node part of a cluster, durably. The map may be nil.
func (c *Cluster) Join(join func(Identity) (Identity, error), m *clusterv1.RangeMap) error {
	id := c.currentIdentity()
	if id.ClusterID != "" {
		return fmt.Errorf("%w: the node belongs to cluster %s", fault.ErrUnwanted, id.ClusterID)
	}
	// A crash during an earlier join may have left the map of another cluster.
	err := durable.Remove(c.options.DataDir, mapFile)
	if err == nil && m != nil {
		id = id.raised(m.GetCluster().FormatOrFirst())
		if err = id.write(c.options.DataDir); err == nil {
			err = saveMapFile(c.options.DataDir, mapFile, m)
		}
	}
	if err != nil {
		return err
	}
	id, err = join(id)
	if err != nil {
		return err
	}
	founding, err := loadFounding(c.options.DataDir)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.identity, c.founding = id, founding
	c.log.Info("the node is part of a cluster now", events.Layout.Field(events.Joined, nil), zap.String("cluster", id.ClusterID), zap.String("node", id.NodeID))
	return nil
}

// raiseFormat raises the data directory's format. It must be called before anything in the given data format is written.
func (c *Cluster) raiseFormat(data uint32) error {
	c.raising.Lock()
	defer c.raising.Unlock()
	id := c.currentIdentity()
	raised := id.raised(data)
	if raised == id {
		return nil
	}
	if err := raised.write(c.options.DataDir); err != nil {
		return err
	}
	c.mu.Lock()
	c.identity.Format = raised.Format
	c.mu.Unlock()
	c.log.Info("the data directory has a new format: earlier releases can no longer open it", zap.Int("format", raised.Format), zap.Uint32("cluster_format", data))
	return nil
}

// EnterFormat raises the data directory's format. A replica calls it before it writes anything in the given data format.
func (c *Cluster) EnterFormat(data uint32) error {
	if data > clusterv1.MaxFormat {
		return fmt.Errorf("the cluster uses data format %d, this release works with formats up to %d: upgrade this node", data, clusterv1.MaxFormat)
	}
	return c.raiseFormat(data)
}

// Entered reports whether the identity file already records the given data format, which makes older releases refuse the data directory.
func (c *Cluster) Entered(data uint32) bool {
	id := c.currentIdentity()
	return id.raised(data) == id
}

// saveMap writes a map into the data directory, durably.
func (c *Cluster) saveMap(name string, m *clusterv1.RangeMap) error {
	if err := c.raiseFormat(m.GetCluster().FormatOrFirst()); err != nil {
		return err
	}
	return saveMapFile(c.options.DataDir, name, m)
}

// DataFormat returns the cluster's data format according to the node's map.
func (c *Cluster) DataFormat() uint32 {
	known, _ := c.Watch()
	return known.FormatOrFirst()
}

// Supports reports whether the cluster's data format has a feature, as far as the node knows.
func (c *Cluster) Supports(feature clusterv1.Feature) bool { return feature.In(c.DataFormat()) }

// Peer returns the client of another node.
func (c *Cluster) Peer(nodeID string) (nodev1.NodeServiceClient, error) {
	address := c.Book.API(nodeID)
	if address == "" {
		return nil, fmt.Errorf("%w: the API address of node %s is unknown", fault.ErrNotReady, nodeID)
	}
	return c.namedPeer(address, nodeID)
}

// Stranger returns a client for an address, without checking which node or cluster responds.
func (c *Cluster) Stranger(address string) (nodev1.NodeServiceClient, error) {
	return c.options.Peers(address)
}

// PeerAt returns a client for an address, which accepts any node of this cluster.
func (c *Cluster) PeerAt(address string) (nodev1.NodeServiceClient, error) {
	return c.namedPeer(address, "")
}

func (c *Cluster) namedPeer(address, nodeID string) (nodev1.NodeServiceClient, error) {
	if c.options.NamedPeers == nil {
		return c.Stranger(address)
	}
	return c.options.NamedPeers(address, nodev1.Names{ClusterID: c.ClusterID(), NodeID: nodeID}, c.Supports(clusterv1.FeatureNamedCalls))
}
