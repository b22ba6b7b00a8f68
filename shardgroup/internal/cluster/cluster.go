// Package cluster keeps what a node knows of its cluster: who it is itself, the map, and where the others are.
// The small files of the data directory that hold it are written here, too.
package cluster

import (
	"fmt"
	"sync"

	"go.uber.org/zap"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/durable"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
)

// Cluster is what a node knows of its cluster: who it is itself, the map, and where the others are.
type Cluster struct {
	options Options
	// The node as it registers.
	Record *clusterv1.Node
	Maps   *mapFeed
	Book   *addressBook
	log    *zap.Logger

	raising sync.Mutex // one change of the directory's format at a time

	mu       sync.RWMutex
	identity Identity
	founding *clusterv1.RangeMap // nil unless the node founded its cluster
}

// Options say who the node is, and how it reaches others.
type Options struct {
	DataDir string
	// The node as it registers.
	Record *clusterv1.Node
	// SetAddress is told where Raft finds a node.
	SetAddress func(nodeID, address string)
	// Clients of whoever is at an address, and, if not nil, of whom is meant.
	Peers      func(address string) (nodev1.NodeServiceClient, error)
	NamedPeers func(address string, meant nodev1.Names, demanded bool) (nodev1.NodeServiceClient, error)
}

// New knows what the data directory's identity says, and no map yet.
func New(options Options, id Identity, log *zap.Logger) *Cluster {
	c := &Cluster{options: options, identity: id, Record: options.Record, Book: NewAddressBook(options.Record, options.SetAddress), log: log}
	c.Maps = newMapFeed(func(m *clusterv1.RangeMap) error { return c.saveMap(mapFile, m) })
	return c
}

// ID returns the node's identity.
func (c *Cluster) ID() string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.identity.NodeID
}

// ClusterID returns the identity of the node's cluster, empty before it has one.
func (c *Cluster) ClusterID() string {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.identity.ClusterID
}

// Map returns the map as the node knows it, or nil.
func (c *Cluster) Map() *clusterv1.Map { return c.Maps.known() }

// Watch returns the description of the cluster in the node's map, nil without a map, and a channel that is closed when
// the map changes.
func (c *Cluster) Watch() (*clusterv1.Cluster, <-chan struct{}) {
	c.Maps.mu.Lock()
	defer c.Maps.mu.Unlock()
	if c.Maps.current == nil {
		return nil, c.Maps.changed
	}
	return c.Maps.current.Proto().GetCluster(), c.Maps.changed
}

// FirstMap returns the first map of the cluster, nil unless this node founded it.
func (c *Cluster) FirstMap() *clusterv1.RangeMap {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.founding
}

// Begin finds out how the node's cluster began, if this node founded it, and completes what a crash
// interrupted. It is given the map that the node's replica of the directory has, and how to lay out
// a new cluster; nil if it does not found one.
func (c *Cluster) Begin(own *clusterv1.RangeMap, first func() (*clusterv1.RangeMap, error)) error {
	stored, err := loadFounding(c.options.DataDir)
	if err != nil {
		return err
	}
	c.founding = stored
	switch {
	case stored != nil && c.identity.ClusterID == "":
		// It was accepted, and the caller may have been told so.
		c.identity, err = c.identity.Join(c.options.DataDir, stored.GetCluster().GetClusterId(), len(stored.GetNodes()))
		return err
	case stored != nil:
		return c.check(stored)
	case c.identity.ClusterID == "" || first == nil:
		return nil
	}
	known, err := c.youngest(own)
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

// Remember loads what the node knew of its cluster: from its own files, and from its replica of the directory.
func (c *Cluster) Remember(own *clusterv1.RangeMap) error {
	m, err := c.youngest(own)
	if err != nil {
		return err
	}
	if m == nil {
		m = c.FirstMap()
	}
	if m == nil && c.identity.Founders > 0 {
		return fmt.Errorf("%w %s: founding its cluster of %d nodes was not completed: repeat it as it was begun, or start with an empty directory",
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

// youngest returns the youngest map that the data directory holds, or nil: the node's copy, or its own.
func (c *Cluster) youngest(own *clusterv1.RangeMap) (*clusterv1.RangeMap, error) {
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

// check demands that a stored map is of the cluster that the identity names.
func (c *Cluster) check(stored *clusterv1.RangeMap) error {
	if id := c.ClusterID(); stored.GetCluster().GetClusterId() != id {
		return fault.Unidentified(c.options.DataDir, "%s names cluster %s, but its contents belong to cluster %s",
			identityFile, id, stored.GetCluster().GetClusterId())
	}
	return nil
}

// Join makes a waiting node part of a cluster, durably. The map may be nil.
func (c *Cluster) Join(join func(Identity) (Identity, error), m *clusterv1.RangeMap) error {
	c.mu.RLock()
	id := c.identity
	c.mu.RUnlock()
	if id.ClusterID != "" {
		return fmt.Errorf("%w: the node belongs to cluster %s", fault.ErrUnwanted, id.ClusterID)
	}
	// A crash may have left the map of a cluster that was never joined.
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
	c.log.Info("the node is part of a cluster now", zap.String("cluster", id.ClusterID), zap.String("node", id.NodeID))
	return nil
}

// raiseFormat is called before anything of a data format is written.
func (c *Cluster) raiseFormat(data uint32) error {
	c.raising.Lock()
	defer c.raising.Unlock()
	c.mu.RLock()
	id := c.identity
	c.mu.RUnlock()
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
	c.log.Info("the data directory has a new format: earlier releases refuse it from here on", zap.Int("format", raised.Format), zap.Uint32("cluster_format", data))
	return nil
}

// EnterFormat is what a replica calls before it writes anything of a data format.
func (c *Cluster) EnterFormat(data uint32) error {
	if data > clusterv1.MaxFormat {
		return fmt.Errorf("the cluster uses data format %d, this release works with formats up to %d: run a release that works with it", data, clusterv1.MaxFormat)
	}
	return c.raiseFormat(data)
}

// Entered tells whether the data directory is refused by all releases that do not know a data format.
func (c *Cluster) Entered(data uint32) bool {
	c.mu.RLock()
	defer c.mu.RUnlock()
	return c.identity.raised(data) == c.identity
}

// saveMap writes a map into the data directory, durably.
func (c *Cluster) saveMap(name string, m *clusterv1.RangeMap) error {
	if err := c.raiseFormat(m.GetCluster().FormatOrFirst()); err != nil {
		return err
	}
	return saveMapFile(c.options.DataDir, name, m)
}

// DataFormat is the cluster's, as far as the node knows.
func (c *Cluster) DataFormat() uint32 {
	if m := c.Maps.known(); m != nil {
		return m.Proto().GetCluster().FormatOrFirst()
	}
	return clusterv1.FirstFormat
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

// Stranger returns the client of whoever is at an address.
func (c *Cluster) Stranger(address string) (nodev1.NodeServiceClient, error) {
	return c.options.Peers(address)
}

// PeerAt returns the client of whatever node of the cluster is at an address.
func (c *Cluster) PeerAt(address string) (nodev1.NodeServiceClient, error) {
	return c.namedPeer(address, "")
}

func (c *Cluster) namedPeer(address, nodeID string) (nodev1.NodeServiceClient, error) {
	if c.options.NamedPeers == nil {
		return c.Stranger(address)
	}
	return c.options.NamedPeers(address, nodev1.Names{ClusterID: c.ClusterID(), NodeID: nodeID}, c.Supports(clusterv1.FeatureNamedCalls))
}
