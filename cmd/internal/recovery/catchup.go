package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/oklog/ulid/v2"
	"google.golang.org/grpc/codes"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/operation"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Forget implements the index interface of rebuild.Restored.
func (i *clusterIndex) Forget(ctx context.Context, tenant string, shard uint32, ids []string, replaced bool) ([]string, error) {
	blocks := &raftlogv1.RemoveBlocks{Tenant: tenant, Shard: shard, Blocks: ids, Replaced: replaced}
	answer, err := ask(ctx, i.operator.Client, i.operator.Admin.ForgetBlocks, &adminv1.RemoveBlocksRequest{Blocks: blocks})
	return answer.GetOutcome().GetRemoved(), err
}

// afterRestore checks whether the cluster has an unfinished restore. If so, it configures the rebuild to catch up with the bucket,
// and returns the cluster's record of the restore.
func (i *clusterIndex) afterRestore(ctx context.Context, options *rebuild.Options, dropAbsent bool) (*clusterv1.Restoration, error) {
	m, err := i.operator.Map(ctx)
	if noOperatorAccess(err) {
		err = i.checkNoRestore(ctx, err)
	}
	r := m.GetCluster().GetRestoration()
	switch {
	case err != nil:
		return nil, err
	case r.Loading():
		return nil, errLoading
	case !r.Open() && dropAbsent:
		return nil, usagef("-drop-absent is only for a cluster that was just restored")
	case !r.Open():
		return nil, nil
	case options.Tenant != "" || options.Doubtful:
		return nil, usagef("the cluster was just restored: run the first rebuild without -tenant and -doubtful")
	}
	i.recoversGroups = r.GetClusterId() == m.GetCluster().GetClusterId()
	// Start the scan before the time of the backup. A block that was compacted after the backup can have an older id, because its id
	// has the time of its oldest source block.
	if since := time.Unix(0, r.GetSince()); options.Since.After(since) {
		options.Since = since
	}
	options.Restored = &rebuild.Restored{Index: i, At: time.Unix(0, r.GetTakenAt()), DropAbsent: dropAbsent}
	if options.DryRun {
		return r, nil
	}
	if err := i.operator.TakeOver(ctx, "the index catches up after a restore"); err != nil {
		return nil, err
	}
	return r, i.operator.Compaction(ctx, nodev1.ControlCompactionRequest_ACTION_PAUSE) // a recovery may have failed to pause some groups
}

// noOperatorAccess reports whether a call failed because the admin API is not served or the caller may not use it.
func noOperatorAccess(err error) bool {
	var failed *operation.Error
	return errors.As(err, &failed) && slices.Contains([]codes.Code{codes.Unimplemented, codes.PermissionDenied, codes.Unauthenticated}, failed.Status.Code())
}

// checkNoRestore fails if the cluster has an unfinished restore, which it learns from the gRPC trailer of an index response. It is
// called when a rebuild has no access to the admin API, because completing a restore needs that API. Without the admin API a rebuild
// can only add blocks. That is enough for Pyroscope's own metastore, and for a cluster that was not restored.
func (i *clusterIndex) checkNoRestore(ctx context.Context, noAccess error) error {
	if _, err := i.Lookup(ctx, "", 0, []string{ulid.Zero.String()}); err != nil {
		return err
	}
	if i.conn.incomplete.Load() {
		return fmt.Errorf("the cluster was restored, and catching up with the bucket needs the admin API; nothing was changed: %w", noAccess)
	}
	return nil
}

// endRestore completes the restore and resumes compaction. It fails instead if the index still has blocks without an object (verdict
// absent), or blocks that could not be removed yet (verdict busy).
func (i *clusterIndex) endRestore(ctx context.Context, r *clusterv1.Restoration, report *ScanReport) (err error) {
	if err := report.failure(rebuild.Absent, rebuild.Busy); err != nil {
		return fmt.Errorf("%w; compaction stays paused: make sure that this is the cluster's bucket, and see the report above", err)
	}
	report.Restore, err = i.operator.Finish(ctx, r)
	return err
}
