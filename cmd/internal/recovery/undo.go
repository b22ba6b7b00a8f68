package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
	// The whole bucket is scanned. The response does not say how old the blocks are that an interrupted undo has left to add, nor those
	// whose tombstone has given way to a new block.
	s.Since = time.Time{}
	report, err := c.addAgain(ctx, s)
	if report != nil && report.youngResults {
		// Retention may have removed a block that compaction had only just made. Such an object is old enough after this wait.
		c.Progress.Warn(fmt.Sprintf("some objects are younger than -min-age: looking again in %s", s.MinAge))
		if pause(ctx, s.MinAge) != nil {
			return report, errors.Join(silent, operation.ErrInterrupted)
		}
		added := report.Verdicts[rebuild.Added]
		if report, err = c.addAgain(ctx, s); report != nil && report.Verdicts != nil {
			report.Verdicts[rebuild.Added] += added
			report.Verdicts[rebuild.Indexed] -= min(added, report.Verdicts[rebuild.Indexed])
		}
	}
	return report, errors.Join(silent, err)
}

// addAgain adds the blocks that the index lacks, unless a restore is open.
func (c *Client) addAgain(ctx context.Context, s Scan) (*ScanReport, error) {
	return c.scan(ctx, s, func(index *clusterIndex, options rebuild.Options, report *ScanReport) (err error) {
		if err := index.checkWhole(ctx, &options); err != nil {
			return fmt.Errorf("%w, and then repeat this command; the objects are kept", err)
		}
		report.Counts, err = rebuild.Run(ctx, s.Bucket, index, options)
		return cmp.Or(err, report.failure(index.notRebuilt()...))
	})
}
