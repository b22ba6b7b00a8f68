package repair

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/recovery"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// UndoOptions configure UndoRetention.
type UndoOptions struct {
	// Since is the time of the earliest removal to undo.
	Since  time.Time
	DryRun bool
	// Tenant, if it is set, limits the undo to one tenant. Scan must then have the same tenant.
	Tenant string
	// Overlapping is as in a rebuild.
	Overlapping rebuild.Decision
	// Cancelled, if it is set, receives the groups' responses before the bucket is scanned.
	Cancelled func(*adminv1.UndoRetentionResponse) error
	// Scan opens the bucket. It is called after the deletions are cancelled, so that the objects are saved even if it fails.
	Scan func() (recovery.Scan, error)
}

// UndoRetention cancels the deletion of the objects that retention has removed, and adds their blocks to the index again.
func UndoRetention(ctx context.Context, c *recovery.Client, o UndoOptions) (*recovery.ScanReport, error) {
	admin := cmp.Or(c.AdminAddr, c.Addr)
	conn, err := c.Dial(admin)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	service := adminv1.NewAdminServiceClient(conn)
	request := &adminv1.UndoRetentionRequest{Since: o.Since.UnixNano(), DryRun: o.DryRun}
	if o.Tenant != "" {
		state, err := operation.Call(ctx, admin, c.Timeout, service.ClusterState, &adminv1.ClusterStateRequest{})
		if err != nil {
			return nil, err
		}
		if state.GetState().GetMap().GetCluster().Supports(clusterv1.FeatureTenantUndo) {
			request.Tenant = o.Tenant
		} else {
			c.Progress.Warn("below data format 13 the deletion of objects is cancelled for all tenants, " +
				"and their removals need approvals for a day")
		}
	}
	answer, err := operation.Call(ctx, admin, c.Timeout, service.UndoRetention, request)
	if err == nil && o.Cancelled != nil {
		err = o.Cancelled(answer)
	}
	failed := 0
	for _, group := range answer.GetGroups() {
		if group.GetError() != "" {
			failed++
		}
	}
	silent := operation.Unanswered(failed, len(answer.GetGroups()))
	if err != nil || o.DryRun {
		return nil, errors.Join(err, silent)
	}
	s, err := o.Scan()
	if err != nil {
		return nil, errors.Join(silent, err)
	}
	report, err := c.AddAgain(ctx, s, oldestUndone(answer), o.Overlapping)
	if report != nil && report.YoungResults {
		// Retention may have removed a block that compaction had only just made. Wait until its object is older than MinAge, and scan again.
		c.Progress.Warn(fmt.Sprintf("some objects are younger than -min-age: looking again in %s", s.MinAge))
		if !retry.Pause(ctx, s.MinAge) {
			return report, errors.Join(silent, operation.ErrInterrupted)
		}
		added := report.Verdicts[rebuild.Added]
		if report, err = c.AddAgain(ctx, s, oldestUndone(answer), o.Overlapping); report != nil && report.Verdicts != nil {
			report.Verdicts[rebuild.Added] += added
			report.Verdicts[rebuild.Indexed] -= min(added, report.Verdicts[rebuild.Indexed])
		}
	}
	return report, errors.Join(silent, err)
}

// oldestUndone returns the start of the oldest partition whose removal was undone. That time may be unknown, for example when an
// interrupted undo is repeated. The result is then the zero time, so the whole bucket is scanned.
func oldestUndone(answer *adminv1.UndoRetentionResponse) time.Time {
	oldest := uint64(0)
	for _, group := range answer.GetGroups() {
		if group.GetError() != "" {
			return time.Time{}
		}
		if at := group.GetOutcome().GetOldest(); at > 0 && (oldest == 0 || at < oldest) {
			oldest = at
		}
	}
	if oldest == 0 {
		return time.Time{}
	}
	return time.Unix(int64(oldest), 0)
}
