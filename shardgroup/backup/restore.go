package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/retry"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Whole returns an error if a complete cluster cannot be restored from the backup.
func (b Backup) Whole() error {
	if b.GetKind() == nodev1.Manifest_KIND_GROUPS {
		return fmt.Errorf("backup %s was saved by the recover command and has only some of the groups: choose another backup; see: skerry backup list %s",
			b.GetId(), b.Store.Place)
	}
	if format := b.GetMap().GetCluster().FormatOrFirst(); format > clusterv1.MaxFormat {
		return fmt.Errorf("backup %s has data format %d, but this release supports up to %d: use release %s, or a newer one", b.GetId(), format,
			clusterv1.MaxFormat, b.GetVersion())
	}
	return nil
}

// Groups returns the number of data groups in the saved cluster, and how many of them owned streams.
func (b Backup) Groups() (groups, ofStream int) {
	streams := map[uint64]bool{}
	for _, r := range b.GetMap().GetRanges() {
		if r.GetKeyspace() == ofStreams {
			streams[r.GetGroupId()] = true
		}
	}
	return len(b.GetMap().GetGroups()) - 1, len(streams)
}

// Prepare changes the first map of a new cluster so that its groups wait to be filled from the backup. The new cluster inherits the
// old cluster's settings, except for the replication factor.
func (b Backup) Prepare(first *clusterv1.RangeMap, reason string) error {
	cluster, old := first.GetCluster(), b.GetMap().GetCluster()
	if needed := max(clusterv1.FeatureBackups.Format(), old.FormatOrFirst()); cluster.FormatOrFirst() < needed {
		return fmt.Errorf("the restore needs data format %d, but some nodes support only up to %d: upgrade them", needed, cluster.FormatOrFirst())
	}
	var groups []uint64
	for _, g := range first.GetGroups()[1:] {
		groups = append(groups, g.GetGroupId())
	}
	settings := proto.CloneOf(cmp.Or(old.GetSettings(), &clusterv1.Settings{}))
	settings.ReplicationFactor = cluster.GetSettings().GetReplicationFactor()
	cluster.Settings, cluster.Restoration = settings, b.Restoration(groups, reason)
	return b.Whole()
}

// Advance returns the request that sets the state of a restoration. The id is that of the backup that is being restored.
func Advance(id string, to clusterv1.Restoration_State) *nodev1.OperateRequest {
	return &nodev1.OperateRequest{RequestId: requestID(), Action: &nodev1.OperateRequest_AdvanceRestoration{
		AdvanceRestoration: &clusterv1.Restoration{BackupId: id, State: to},
	}}
}

// Recording returns the request that records the backup in the directory.
func (b Backup) Recording() *nodev1.OperateRequest {
	return recording(&clusterv1.BackupRecord{Id: b.GetId(), Place: b.Store.Place, TakenAt: b.GetTakenAt()})
}

func recording(record *clusterv1.BackupRecord) *nodev1.OperateRequest {
	return &nodev1.OperateRequest{RequestId: requestID(), Action: &nodev1.OperateRequest_RecordBackup{RecordBackup: record}}
}

func requestID() []byte { return []byte(rand.Text()[:16]) }

// Fill runs Load on a new cluster that was bootstrapped with the map from Prepare. founders holds a client for each initial node, by node id.
func (b Backup) Fill(ctx context.Context, founders map[string]nodev1.NodeServiceClient, first *clusterv1.RangeMap, progress Progress) error {
	if err := b.Load(ctx, func(id string) (Node, error) { return founders[id], nil }, first, progress); err != nil {
		return err
	}
	return retry.Transient(ctx, stepRetryTimeout, func() (err error) {
		for _, node := range founders { // one of these nodes leads the directory
			ctx, cancel := context.WithTimeout(ctx, stepTimeout)
			_, err = node.Operate(ctx, Advance(b.GetId(), clusterv1.Restoration_STATE_LOADED))
			cancel()
			if err == nil {
				break
			}
		}
		return err
	})
}
