package raft

import (
	"fmt"
	"maps"
	"strings"
	"sync"

	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/raftio"
)

// raftConnections is the number of connections to each peer, which the groups share. Fewer connections give larger and cheaper
// batches, but a large message delays the heartbeats of all groups on its connection.
const raftConnections = 2

// groupNames limits how many aliases a node's address gets (see registry.named), because dragonboat never frees the memory for an
// alias. Each group has its own alias, except that groups whose ids are equal modulo groupNames share one.
const groupNames = 1024

// registry resolves replicas to addresses for dragonboat. Group members are identified by node id and not by address, so that
// addresses may change between restarts. A cluster must use the registry from its first start.
//
// Dragonboat calls Resolve for each message that it sends, and Add for each message that it receives.
type registry struct {
	// If named is true, each group uses its own alias of an address, ADDRESS/NUMBER. After a failed snapshot, dragonboat sends nothing to the same address for
	// up to 1.5 s. Without aliases, that would make other groups lose their leaders. The transport must strip the suffix with addressOf. The field must be set
	// before the registry is used.
	named bool

	mu        sync.RWMutex
	replicas  map[raftio.NodeInfo]member
	addresses map[string]string // node id → address
}

// member is the location of a replica.
type member struct {
	nodeID string
	target string // the node's address, or its alias ADDRESS/NUMBER; empty if unknown
	key    string // selects the connection to the node
}

var _ raftio.INodeRegistry = (*registry)(nil)

func newRegistry() *registry {
	return &registry{replicas: map[raftio.NodeInfo]member{}, addresses: map[string]string{}}
}

// Create implements config.NodeRegistryFactory.
func (r *registry) Create(_ string, _ uint64, _ config.TargetValidator) (raftio.INodeRegistry, error) {
	return r, nil
}

// setAddress records a node's address. An empty address means that it is unknown.
func (r *registry) setAddress(nodeID, address string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if address == "" {
		delete(r.addresses, nodeID)
	} else {
		r.addresses[nodeID] = address
	}
	for replica, m := range r.replicas {
		if m.nodeID == nodeID {
			r.replicas[replica] = r.member(replica.ShardID, nodeID)
		}
	}
}

// member returns the location of a group's replica on a node. The caller must hold the lock.
func (r *registry) member(groupID uint64, nodeID string) member {
	address := r.addresses[nodeID]
	if address == "" {
		return member{nodeID: nodeID}
	}
	m := member{nodeID: nodeID, target: address, key: fmt.Sprintf("%s-%d", address, groupID%raftConnections)}
	if r.named {
		m.target = fmt.Sprintf("%s/%d", address, groupID%groupNames)
	}
	return m
}

// addressOf strips the group suffix from an alias, and returns the plain address.
func addressOf(target string) string {
	address, _, _ := strings.Cut(target, "/")
	return address
}

func (r *registry) Close() error { return nil }

func (r *registry) Add(shardID, replicaID uint64, nodeID string) {
	replica := raftio.NodeInfo{ShardID: shardID, ReplicaID: replicaID}
	r.mu.RLock()
	known := r.replicas[replica]
	r.mu.RUnlock()
	if known.nodeID == nodeID {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.replicas[replica] = r.member(shardID, nodeID)
}

func (r *registry) Remove(shardID, replicaID uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.replicas, raftio.NodeInfo{ShardID: shardID, ReplicaID: replicaID})
}

func (r *registry) RemoveShard(shardID uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.DeleteFunc(r.replicas, func(replica raftio.NodeInfo, _ member) bool { return replica.ShardID == shardID })
}

// Resolve returns the group's alias of a replica's address, and a key that spreads the groups over the connections to that
// address.
func (r *registry) Resolve(shardID, replicaID uint64) (string, string, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	m, ok := r.replicas[raftio.NodeInfo{ShardID: shardID, ReplicaID: replicaID}]
	switch {
	case !ok:
		return "", "", fmt.Errorf("replica %d of group %d is unknown", replicaID, shardID)
	case m.target == "":
		return "", "", fmt.Errorf("the address of node %s is unknown", m.nodeID)
	}
	return m.target, m.key, nil
}
