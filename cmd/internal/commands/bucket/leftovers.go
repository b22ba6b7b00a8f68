package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	metastorev1 "github.com/skerrydb/skerry/proto/metastore/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// leftoversPerTombstone limits the objects in one tombstone, so that a worker's job does not spend long on deletions.
const leftoversPerTombstone = 100

// LeftoverReport is the outcome of -delete-leftovers.
type LeftoverReport struct {
	Objects uint64 `json:"objects"`
	Bytes   uint64 `json:"bytes"`
	// Tombstoned is the number of objects that now have a tombstone. It is 0 in a dry run.
	Tombstoned uint64 `json:"tombstoned"`

	found []rebuild.Leftover
}

func (r *LeftoverReport) note(leftover rebuild.Leftover) {
	r.Objects++
	r.Bytes += leftover.Bytes
	r.found = append(r.found, leftover)
}

// checkWhole fails if the index has not caught up with the bucket after a restore. An object counts as redundant if an indexed block
// has the same data. Until the index has caught up, that conclusion is unsafe, because the block may still be removed.
func (i *clusterIndex) checkWhole(ctx context.Context) error {
	m, err := i.restorer().Map(ctx)
	if err == nil && m.GetCluster().GetRestoration().Open() {
		return errors.New("the cluster was restored, and has not caught up with the bucket: run skerry rebuild first; nothing was deleted")
	}
	return err
}

// addTombstones creates tombstones for the leftovers. The cluster rejects a tombstone that names a block of its index.
func (r *LeftoverReport) addTombstones(ctx context.Context, index *clusterIndex) error {
	if err := index.checkWhole(ctx); err != nil { // a recovery may have begun during the scan
		return err
	}
	type owner struct {
		tenant       string
		shard, level uint32
	}
	byOwner := map[owner][]string{}
	for _, l := range r.found {
		of := owner{l.Tenant, l.Shard, l.Level}
		byOwner[of] = append(byOwner[of], l.ID)
	}
	for of, all := range byOwner {
		for ids := range slices.Chunk(all, leftoversPerTombstone) {
			tombstone := &metastorev1.Tombstones{Blocks: &metastorev1.BlockTombstones{
				Name: "leftovers " + metastorev1.JobName(ids, of.tenant, of.shard, of.level), Tenant: of.tenant, Shard: of.shard, CompactionLevel: of.level, Blocks: ids,
			}}
			answer, err := ask(ctx, index.operator, index.admin.ImportTombstones, &adminv1.ImportTombstonesRequest{Tombstones: []*metastorev1.Tombstones{tombstone}})
			if err != nil {
				return fmt.Errorf("not all leftover objects were marked for deletion; repeat the command: %w", err)
			}
			if !slices.Contains(answer.GetOutcomes(), raftlogv1.ImportOutcome_IMPORT_OUTCOME_LIVE) {
				r.Tombstoned += uint64(len(ids))
			}
		}
	}
	if r.Tombstoned < r.Objects {
		return fmt.Errorf("%d leftover objects were not marked for deletion, because some of them were added to the index meanwhile: "+
			"repeat the command", r.Objects-r.Tombstoned)
	}
	return nil
}
