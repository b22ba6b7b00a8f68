package shardgroup

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/pace"
	"github.com/skerrydb/skerry/statemachine"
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

// WarmUp records so many completed jobs for a group that the pace does not limit it for over two minutes.
// It reports whether that has taken effect, which needs a millisecond on a node under pressure.
func (n *Node) WarmUp(group uint64) bool {
	n.host.Pace.Decided(group, pace.Jobs{}, pace.Jobs{1e14, 1e14})
	allowed := n.host.Pace.Allowed(group)
	return min(allowed[pace.Segments], allowed[pace.Blocks]) > 1e6
}

// UnindexedCount returns the length of a queue of unindexed blocks.
func (n *Node) UnindexedCount(group uint64, tenant string, shard uint32) (blocks int, err error) {
	g, err := n.groups.Data(group)
	if err != nil {
		return 0, err
	}
	err = g.Inspect(func(v statemachine.View) error {
		blocks, err = v.UnindexedCount(tenant, shard)
		return err
	})
	return blocks, err
}
