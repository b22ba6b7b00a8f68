package writes

import (
	"context"
	"fmt"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// deleteUndone creates a tombstone for a block that an undo of retention could not add back, because its tenant was deleted meanwhile. Otherwise the object
// would never be deleted: the tenant's deletion did not find the block in the index, and the undo has withdrawn its old tombstone.
func (w *Writes) deleteUndone(ctx context.Context, request *nodev1.AddBlockRequest, block *metastorev1.BlockMeta) error {
	group, err := w.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return err
	}
	id, err := metastorev1.ParseID(block.GetId())
	if err != nil {
		return err
	}
	var deletion *raftlogv1.Deletion
	err = group.Inspect(func(v statemachine.View) (err error) {
		if v.Retention.GetUndone() != 0 || len(v.Retention.GetTenantUndos()) > 0 {
			deletion, err = v.Deletion(clusterv1.Keyspace_KEYSPACE_TENANT, block.TenantName())
		}
		return err
	})
	if err != nil || deletion == nil || id.Time() > deletion.GetUntil() {
		return err
	}
	tombstone := &raftlogv1.Tombstone{
		Name:   fmt.Sprintf("undone %s: T%s-S%d", id, block.TenantName(), block.GetShard()),
		Tenant: block.TenantName(), Shard: block.GetShard(), Level: block.GetCompactionLevel(), Blocks: []string{block.GetId()},
	}
	_, err = w.options.Groups.Propose(ctx, group, groups.Command{ // The group skips the tombstone if the block is in its index.
		Kind:  statemachine.KindIn(w.options.Cluster.DataFormat(), raftlogv1.Kind_KIND_IMPORT_TOMBSTONES),
		Range: request.GetRange(), Payload: &raftlogv1.ImportTombstones{Tombstones: []*raftlogv1.Tombstone{tombstone}},
	})
	return err
}
