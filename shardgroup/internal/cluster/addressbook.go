package cluster

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/skerrydb/skerry/internal/dns"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// addressesMax limits the size of the address book. It exceeds the number of nodes that a cluster can have at one time.
const addressesMax = 4096

// addressBook holds the addresses of nodes, learned from the map and directly from other nodes. The directory cannot be the only
// source: its replicas must find each other before it can be read, even if all of their addresses changed. It is safe for
// concurrent use.
type addressBook struct {
	self string
	// setAddress passes a node's Raft address to the Raft host.
	setAddress func(nodeID, address string)

	mu    sync.Mutex
	nodes map[string]*clusterv1.Node
}

// NewAddressBook returns an address book that holds only the node's own configured addresses.
func NewAddressBook(self *clusterv1.Node, setAddress func(nodeID, address string)) *addressBook {
	setAddress(self.GetNodeId(), self.GetRaftAddress())
	return &addressBook{self: self.GetNodeId(), setAddress: setAddress, nodes: map[string]*clusterv1.Node{self.GetNodeId(): self}}
}

// Learn records addresses that other nodes report. It ignores a node's address in two cases: the address is from before the node's
// last known restart, or the directory has cleared the address and the node has not restarted since.
func (b *addressBook) Learn(nodes ...*clusterv1.Node) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, node := range nodes {
		known := b.nodes[node.GetNodeId()]
		forgotten := known != nil && known.GetRaftAddress() == "" && known.GetBoots() == node.GetBoots()
		if node.GetRaftAddress() != "" && !forgotten {
			b.take(node)
		}
	}
}

// Follow records the addresses in the directory's map. If Learn has recorded other addresses for the same node and the same boot
// count, the map's addresses win.
func (b *addressBook) Follow(nodes []*clusterv1.Node) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, node := range nodes {
		b.take(node)
	}
}

// take records a node's addresses, unless newer ones are known. The caller must hold the lock.
func (b *addressBook) take(node *clusterv1.Node) {
	id := node.GetNodeId()
	known := b.nodes[id]
	if id == "" || id == b.self || known != nil && known.GetBoots() > node.GetBoots() || known == nil && len(b.nodes) >= addressesMax {
		return
	}
	b.nodes[id] = node
	if node.GetIp() != known.GetIp() && !node.Gone() {
		dns.Default.Expect(node.GetIp(), node.GetApiAddress(), node.GetRaftAddress())
	}
	if address := node.GetRaftAddress(); address != known.GetRaftAddress() {
		b.setAddress(id, address)
	}
}

// All returns the records of all known nodes, sorted by id.
func (b *addressBook) All() []*clusterv1.Node {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.SortedFunc(maps.Values(b.nodes), func(a, b *clusterv1.Node) int {
		return cmp.Compare(a.GetNodeId(), b.GetNodeId())
	})
}

// API returns a node's API address, or "" if it is unknown.
func (b *addressBook) API(nodeID string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.nodes[nodeID].GetApiAddress()
}
