package recovery

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild"
	"github.com/skerrydb/skerry/cmd/internal/operation"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
)

// UndoOptions configure UndoRetention.
type UndoOptions struct {
	// Since is the time of the earliest removal to undo.
	Since  time.Time
	DryRun bool
	// Cancelled, if it is set, receives the groups' responses before the bucket is scanned.
	Cancelled func(*adminv1.UndoRetentionResponse) error
	// Scan is called after the deletions are cancelled, so a bucket that cannot be opened does not keep the objects from being saved.
	Scan func() (Scan, error)
}

// UndoRetention cancels the deletion of the objects that retention has removed, and adds their blocks to the index again.
func (c *Client) UndoRetention(ctx context.Context, o UndoOptions) (*ScanReport, error) {
	admin := c.at(cmp.Or(c.AdminAddr, c.Addr))
	conn, err := c.Dial(admin.Addr)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	request := &adminv1.UndoRetentionRequest{Since: o.Since.UnixNano(), DryRun: o.DryRun}
	answer, err := call(ctx, admin, adminv1.NewAdminServiceClient(conn).UndoRetention, request)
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
	s.Since = oldestUndone(answer) // not o.Since: blocks are older than their removal
	report, err := c.scan(ctx, s, func(index *clusterIndex, options rebuild.Options, report *ScanReport) (err error) {
		report.Counts, err = rebuild.Run(ctx, s.Bucket, index, options)
		return cmp.Or(err, report.failure(index.notRebuilt()...))
	})
	return report, errors.Join(silent, err)
}

// oldestUndone returns the time from which the bucket must be scanned. That time may be unknown, for example when an interrupted
// undo is repeated. The result is then the zero time, so the whole bucket is scanned.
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
