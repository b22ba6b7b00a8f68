package bucket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/skerrydb/skerry/cmd/internal/backup"
	"github.com/skerrydb/skerry/cmd/internal/client"
	"github.com/skerrydb/skerry/cmd/internal/flags"
	"github.com/skerrydb/skerry/cmd/internal/rebuild"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	raftlogv1 "github.com/skerrydb/skerry/proto/raftlog/v1"
)

// Forget is that of rebuild.Restored.
func (i *clusterIndex) Forget(ctx context.Context, tenant string, shard uint32, ids []string) ([]string, error) {
	answer, err := ask(ctx, i.operator, i.admin.ForgetBlocks, &adminv1.RemoveBlocksRequest{Blocks: &raftlogv1.RemoveBlocks{Tenant: tenant, Shard: shard, Blocks: ids}})
	return answer.GetOutcome().GetRemoved(), err
}

func (i *clusterIndex) restorer() backup.Operator {
	return backup.Operator{Client: i.operator, Admin: i.admin}
}

// afterRestore has a rebuild catch up, if the cluster waits for that. It returns the restoration then.
func (i *clusterIndex) afterRestore(ctx context.Context, options *rebuild.Options, dropAbsent bool) (*clusterv1.Restoration, error) {
	m, err := i.restorer().Map(ctx)
	var failed *client.Error
	if errors.As(err, &failed) {
		switch failed.Status.Code() {
		case codes.Unimplemented, codes.PermissionDenied, codes.Unauthenticated:
			err = nil // the warning about tombstones names -admin-addr, and doctor goes on asking for a rebuild
		}
	}
	r := m.GetCluster().GetRestoration()
	switch {
	case err != nil:
		return nil, err
	case r.Loading():
		return nil, backup.ErrLoading
	case !r.Open() && dropAbsent:
		return nil, flags.Usagef("-drop-absent is only for a cluster that was just restored")
	case !r.Open():
		return nil, nil
	case options.Tenant != "" || options.Doubtful:
		return nil, flags.Usagef("the cluster was just restored: the first rebuild is one without -tenant and -doubtful")
	}
	// Results have the ids of their oldest sources.
	if since := time.Unix(0, r.GetSince()); options.Since.After(since) {
		options.Since = since
	}
	options.Restored = &rebuild.Restored{Index: i, At: time.Unix(0, r.GetTakenAt()), DropAbsent: dropAbsent}
	if options.DryRun {
		return r, nil
	}
	return r, i.restorer().Compaction(ctx, nodev1.ControlCompactionRequest_ACTION_PAUSE) // a recovery may not have reached all groups
}

// endRestore lets compaction go on, unless the index has entries that must go, or the bucket seems to be another one.
func (i *clusterIndex) endRestore(ctx context.Context, r *clusterv1.Restoration, report *ScanReport) (err error) {
	if err := report.failure(rebuild.Absent, rebuild.Busy); err != nil {
		return fmt.Errorf("%w; compaction stays paused: make sure that this is the cluster's bucket, and see above", err)
	}
	if report.Counts.Objects == 0 && report.Resumed == 0 {
		return errors.New("the bucket has no blocks of that time; compaction stays paused: check the -storage settings, or run: skerry restore finish")
	}
	report.Restore, err = i.restorer().Finish(ctx, r)
	return err
}
