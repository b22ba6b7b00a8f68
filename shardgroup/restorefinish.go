package shardgroup

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/fault"
	"github.com/skerrydb/skerry/shardgroup/internal/recorder/records"
	"github.com/skerrydb/skerry/shardgroup/removed"
)

// checkDeletionsApplied fails if the bucket has the record of a deletion that the restored index lacks, because only a
// catch-up applies it (invariant deletions-outlive-the-cluster). Every deletion reaches all groups that have streams.
func (n *Node) checkDeletionsApplied(ctx context.Context) error {
	store, layout := n.bucket.Store(), n.cluster.Map()
	if store == nil || layout == nil {
		return nil
	}
	all, err := records.Read(ctx, store, nil)
	if err == nil {
		err = all.Damaged()
	}
	if err != nil {
		return fmt.Errorf("%w: the bucket's records of deletions cannot be read: %v; see: skerry check bucket", fault.ErrUnwise, err)
	}
	maps.DeleteFunc(all, func(_ string, r records.Record) bool { return r.Deletion == nil || r.LeftOut != "" })
	checked := map[uint64]bool{}
	for _, r := range layout.Ranges(clusterv1.Keyspace_KEYSPACE_STREAM) {
		if len(all) == 0 || checked[r.GetGroupId()] {
			continue
		}
		checked[r.GetGroupId()] = true
		peer, err := n.peers.ForGroup(r.GetGroupId(), rand.Int())
		if err != nil {
			return err
		}
		known, err := peer.ListTombstones(ctx, &nodev1.ListTombstonesRequest{GroupId: r.GetGroupId(), Limit: 1})
		if err != nil {
			return fmt.Errorf("%w: group %d did not list its deletions: %v", fault.ErrNotReady, r.GetGroupId(), err)
		}
		var applied removed.Facts
		applied.NoteListed(known)
		for _, id := range slices.Sorted(maps.Keys(all)) {
			d := all[id].Deletion
			if applied.Tenants[d.Tenant] < d.Until && !applied.Knows(d.Message()) {
				return fmt.Errorf("%w: the index has not applied the deletion of %s, so its data would be back; a test copy "+
					"needs nothing more; to replace the old cluster, run skerry rebuild with the nodes' storage settings",
					fault.ErrUnwise, d)
			}
		}
	}
	return nil
}
