package recovery

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/cmd/internal/recovery/rebuild"
	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/storage/objects"
)

const (
	// A block cannot be removed from the index while it is being transferred between groups. If the catch-up finds such blocks, it runs
	// up to busyAttempts times, and waits for busyPause between the runs.
	busyAttempts, busyPause = 5, 2 * time.Second
	// loadedTimeout is how long the cluster may take to report that the backup is loaded.
	loadedTimeout = time.Minute
)

// TakeOver completes a restore after the backup is loaded: it makes the cluster the bucket's owner, and adds the blocks that were
// written since the backup. The zero value does nothing, and passes all checks.
type TakeOver struct {
	Bucket objects.Bucket
	// DropAbsent removes all blocks whose objects are gone, and accepts a bucket without any of the index's blocks.
	DropAbsent bool
	Decisions
	// recognised is set once a check has confirmed that the bucket is the right one.
	recognised bool
}

func (t *TakeOver) wanted() bool { return t.Bucket != nil }

// checkAccess checks that the caller can reach the services that run needs, and has the required roles. It sends empty requests,
// which change nothing and work even on a node without a cluster.
func (t *TakeOver) checkAccess(ctx context.Context, c *Client) error {
	if !t.wanted() {
		return nil
	}
	conn, err := c.Dial(c.Addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	index := NewIndex(c, conn, "")
	_, err = ask(ctx, c, index.operator.Admin.ImportTombstones, &adminv1.ImportTombstonesRequest{})
	if err == nil {
		_, err = index.Lookup(ctx, "", 0, nil)
	}
	if err == nil {
		return nil
	}
	return fmt.Errorf("-take-over would not be able to reconcile with the bucket "+
		"(the caller needs the role operate, and the nodes must run this release): %w", err)
}

// dialAndRun connects to the client's address and calls run. If the restore stays incomplete, the error explains how to resume it.
func (t *TakeOver) dialAndRun(ctx context.Context, c *Client) error {
	conn, err := c.Dial(c.Addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	complete, err := t.run(ctx, c, conn)
	if !complete {
		return fmt.Errorf("%w; the backup is loaded, but the take-over is not complete: repeat this command, it resumes where it stopped", err)
	}
	return err
}

// run takes over the bucket, catches up with it, and resumes compaction. It is safe to repeat. If run returns true together with an
// error, the restore is complete, and the error only reports individual objects that could not be added.
func (t *TakeOver) run(ctx context.Context, c *Client, conn *grpc.ClientConn) (complete bool, err error) {
	index := NewIndex(c, conn, "")
	index.decisions = t.Decisions
	restoration, err := index.awaitLoaded(ctx)
	if err != nil {
		return false, err
	}
	if !restoration.Open() {
		if err := t.checkNotLate(ctx, t.Bucket); err != nil {
			return true, err
		}
		if err := index.takeOver(ctx, t.Bucket, "-take-over was repeated"); err != nil {
			return false, err
		}
		outcome, err := index.operator.Finished(ctx)
		if err != nil {
			return false, err
		}
		return true, c.stepf("%s\n", outcome)
	}
	if err := t.checkIndex(ctx, index); err != nil {
		return false, err
	}
	c.say("taking over %s, and bringing the index up to date with that bucket", t.Bucket)
	report, err := t.catchUp(ctx, index)
	for attempt := 1; err == nil && report.Verdicts[rebuild.Busy] > 0 && attempt < busyAttempts; attempt++ {
		c.say("%s still being transferred between groups: retrying", operation.Plural(report.Verdicts[rebuild.Busy], "block"))
		if !retry.Pause(ctx, busyPause) {
			return false, operation.ErrInterrupted
		}
		report, err = t.catchUp(ctx, index)
	}
	if ctx.Err() != nil {
		return false, operation.ErrInterrupted
	}
	if err != nil {
		return false, err
	}
	if err := index.endRestore(ctx, restoration, report); err != nil {
		return false, errors.Join(c.Progress.CaughtUp(report), err)
	}
	return true, errors.Join(c.Progress.CaughtUp(report), report.failure(index.notRebuilt()...))
}

// awaitLoaded waits until the cluster reports the backup as loaded, and returns the cluster's record of the restore. It has to retry,
// because while the directory has no leader, a router returns its own copy of the range map, which may be stale.
func (i *Index) awaitLoaded(ctx context.Context) (restoration *clusterv1.Restoration, err error) {
	_ = retry.Transient(ctx, loadedTimeout, func() error { // err keeps the last error, with its hints for the user
		var m *clusterv1.RangeMap
		m, err = i.operator.Map(ctx)
		restoration = m.GetCluster().GetRestoration()
		if restoration.Loading() {
			err = errLoading
		}
		if err == nil || noOperatorAccess(err) {
			return nil
		}
		return status.Error(codes.Unavailable, err.Error())
	})
	return restoration, err
}

// catchUp is one pass of skerry rebuild.
func (t *TakeOver) catchUp(ctx context.Context, index *Index) (*ScanReport, error) {
	scan := Scan{Bucket: t.Bucket, Listed: DefaultListed}
	return scan.run(index.client.Progress, time.Now(), func(options rebuild.Options, report *ScanReport) error {
		open, err := index.afterRestore(ctx, t.Bucket, &options, t.DropAbsent)
		if err != nil || open == nil { // Another operator may have completed the restore.
			return err
		}
		return index.rebuild(ctx, t.Bucket, options, report)
	})
}
