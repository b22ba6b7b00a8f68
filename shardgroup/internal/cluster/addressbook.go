package cluster

import (
	"cmp"
	"maps"
	"slices"
	"sync"

	"github.com/skerrydb/skerry/internal/dns"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// addressesMax bounds the book: more nodes than a cluster can ever have had at a time.
const addressesMax = 4096

// addressBook knows where nodes are: from the map, and from nodes that said so
// themselves. The directory cannot be the only source: its replicas must find
// each other before it can be asked, also if all of them moved. Safe for
// concurrent use.
type addressBook struct {
	self string
	// Tells Raft where a node is.
	setAddress func(nodeID, address string)

	mu    sync.Mutex
	nodes map[string]*clusterv1.Node
}

// NewAddressBook knows the node itself, whose addresses are its settings.
func NewAddressBook(self *clusterv1.Node, setAddress func(nodeID, address string)) *addressBook {
	setAddress(self.GetNodeId(), self.GetRaftAddress())
	return &addressBook{self: self.GetNodeId(), setAddress: setAddress, nodes: map[string]*clusterv1.Node{self.GetNodeId(): self}}
}

// Learn takes what nodes say of themselves and others: addresses that are younger than
// those at hand. The directory alone knows that those of a start were forgotten.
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

// Follow takes what the directory says: of a start it knows best.
func (b *addressBook) Follow(nodes []*clusterv1.Node) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, node := range nodes {
		b.take(node)
	}
}

// take is called with the lock held.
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

// All returns what is known of all nodes, in order of their ids.
func (b *addressBook) All() []*clusterv1.Node {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.SortedFunc(maps.Values(b.nodes), func(a, b *clusterv1.Node) int {
		return cmp.Compare(a.GetNodeId(), b.GetNodeId())
	})
}

// API returns where a node's API is, empty if unknown.
func (b *addressBook) API(nodeID string) string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.nodes[nodeID].GetApiAddress()
}
