package backup

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Whole returns an error if a complete cluster cannot be restored from the backup.
func (b Backup) Whole() error {
	if b.GetKind() == nodev1.Manifest_KIND_GROUPS {
		return fmt.Errorf("backup %s was saved by the recover command and has only some of the groups: choose another backup; see: %s",
			b.GetId(), shell.Command("backup list", b.Store.Place))
	}
	if format := b.GetMap().GetCluster().FormatOrFirst(); format > clusterv1.MaxFormat {
		return fmt.Errorf("backup %s has data format %d, but this release supports up to %d: use release %s, or a newer one", b.GetId(), format,
			clusterv1.MaxFormat, b.GetVersion())
	}
	return nil
}

// Groups returns the number of shared data groups in the saved cluster, and how many of them owned streams.
func (b Backup) Groups() (groups, ofStream int) {
	streams := map[uint64]bool{}
	for _, r := range b.GetMap().GetRanges() {
		if r.GetKeyspace() == ofStreams {
			streams[r.GetGroupId()] = true
		}
	}
	shared := slices.DeleteFunc(slices.Clone(b.GetMap().GetGroups()), (*clusterv1.Group).Reserved)
	return len(shared) - 1, len(streams)
}

// Prepare changes the first map of a new cluster so that its groups wait to be filled from the backup. The new cluster inherits the
// old cluster's isolated tenants, and its settings except for the replication factor.
func (b Backup) Prepare(first *clusterv1.RangeMap, reason string) error {
	cluster, old := first.GetCluster(), b.GetMap().GetCluster()
	if needed := max(clusterv1.FeatureBackups.Format(), old.FormatOrFirst()); cluster.FormatOrFirst() < needed {
		return fmt.Errorf("the restore needs data format %d, but some nodes support only up to %d: upgrade them", needed, cluster.FormatOrFirst())
	}
	shared := first.GetGroups()[1:]
	for i, g := range b.GetMap().GetGroups() {
		if g.Reserved() && first.ReservedFor(g.GetTenant()) == nil {
			isolate(first, g.GetTenant(), shared[i%len(shared)])
		}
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

// isolate gives a tenant a group in a cluster's first map, on the same nodes as another group.
func isolate(first *clusterv1.RangeMap, tenant string, beside *clusterv1.Group) {
	next := func(counter *uint64) uint64 {
		*counter++
		return *counter - 1
	}
	cluster, own := first.GetCluster(), proto.CloneOf(beside)
	own.GroupId = next(&cluster.NextGroupId)
	own.Tenant = tenant
	for _, replica := range own.Replicas {
		replica.ReplicaId = next(&cluster.NextReplicaId)
	}
	own.Founders = own.Replicas
	first.Groups = append(first.Groups, own)
	span := clusterv1.TenantRef(tenant)
	for _, at := range []uint64{span.Lo, span.Hi} {
		i := slices.IndexFunc(first.Ranges, func(r *clusterv1.Range) bool { return r.Keyspace == span.Keyspace && r.Contains(at) })
		if left := first.Ranges[i]; left.Lo != at {
			right := proto.CloneOf(left)
			right.RangeId = next(&cluster.NextRangeId)
			right.Lo = at
			left.Hi = at
			first.Ranges = slices.Insert(first.Ranges, i+1, right)
		}
	}
	for _, r := range first.Ranges {
		if r.Overlaps(span) {
			r.GroupId = own.GroupId
		}
	}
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
