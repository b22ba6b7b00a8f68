package shardgroup

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Pretend changes the cluster in the node's copy of the map. The copy then ignores the directory's next changes.
func (n *Node) Pretend(change func(*clusterv1.Cluster)) error {
	m := proto.CloneOf(n.cluster.Map().Proto())
	m.Cluster.MapVersion += 1000
	change(m.Cluster)
	return n.cluster.Maps.Offer(m)
}

// ReadOwner reads the bucket's owner record now.
func (n *Node) ReadOwner(ctx context.Context) { _, _ = n.bucket.Owned(ctx) }

// Gap returns an object whose data the index lacks, or "".
func (n *Node) Gap() string { return n.features.gaps.Gap() }

// Load returns the node's measurements of load.
func (n *Node) Load() []*nodev1.LoadSample { return n.meter.Samples(time.Now(), 100) }
