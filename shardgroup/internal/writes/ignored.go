package writes

import (
	"context"
	"fmt"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/internal/refusal"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
	"github.com/skerrydb/skerry/shardgroup/internal/groups"
	"github.com/skerrydb/skerry/statemachine"
)

// settleIgnored returns why a group has not added a block, or "" if the group lists the block already.
//
// It creates a tombstone for a block that an undo of retention could not add back, because its tenant was deleted
// meanwhile. Otherwise the object would never be deleted: the tenant's deletion did not find the block in the index,
// and the undo has withdrawn its old tombstone.
func (w *Writes) settleIgnored(ctx context.Context, request *nodev1.AddBlockRequest, block *metastorev1.BlockMeta) (string, error) {
	group, err := w.options.Groups.Data(request.GetGroupId())
	if err != nil {
		return "", err
	}
	var absent []ulid.ULID
	var deletion *raftlogv1.Deletion
	var undone bool
	err = group.Inspect(func(v statemachine.View) (err error) {
		undone = v.Retention.GetUndone() != 0 || len(v.Retention.GetTenantUndos()) > 0
		if absent, err = v.Absent(block.TenantName(), block.GetShard(), []string{block.GetId()}); err == nil {
			deletion, err = v.Deletion(request.GetRange().GetKeyspace(), block.TenantName())
		}
		return err
	})
	const deleted = "its id is older than the deletion of its tenant"
	switch {
	case err != nil || len(absent) == 0:
		return "", err
	case deletion == nil || absent[0].Time() > deletion.GetUntil():
		return refusal.Replaced, nil
	case request.GetFromClient() || !undone:
		return deleted, nil
	}
	tombstone := &raftlogv1.Tombstone{
		Name:   fmt.Sprintf("undone %s: T%s-S%d", absent[0], block.TenantName(), block.GetShard()),
		Tenant: block.TenantName(), Shard: block.GetShard(), Level: block.GetCompactionLevel(), Blocks: []string{block.GetId()},
	}
	_, err = w.options.Groups.Propose(ctx, group, groups.Command{ // The group skips the tombstone if the block is in its index.
		Kind:  statemachine.KindIn(w.options.Cluster.DataFormat(), raftlogv1.Kind_KIND_IMPORT_TOMBSTONES),
		Range: request.GetRange(), Payload: &raftlogv1.ImportTombstones{Tombstones: []*raftlogv1.Tombstone{tombstone}},
	})
	return deleted, err
}
