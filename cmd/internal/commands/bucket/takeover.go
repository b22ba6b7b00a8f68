package bucket

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/output"
	"github.com/skerrydb/skerry/cmd/internal/config"
	"github.com/skerrydb/skerry/cmd/internal/migrate/rebuild"
	"github.com/skerrydb/skerry/internal/retry"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	"github.com/skerrydb/skerry/proto/blockobject"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// TakeOverHelp is appended to the help of commands that have -take-over.
const TakeOverHelp = `With -take-over the cluster takes the place of the lost one: it becomes the owner of the
bucket, catches up with it as skerry rebuild does, and resumes compaction. That needs the
nodes' -storage settings or -config.file, and the roles operate and write. The bucket and
the roles are checked before anything is changed.
`

const (
	// A block cannot be removed from the index while it is being transferred between groups. If the catch-up finds such blocks, it runs
	// up to busyAttempts times, and waits for busyPause between the runs.
	busyAttempts, busyPause = 5, 2 * time.Second
	// loadedTimeout is how long the cluster may take to report that the backup is loaded.
	loadedTimeout = time.Minute
)

// TakeOver implements the flag -take-over, which completes a restore after the backup is loaded.
type TakeOver struct {
	wanted, dropAbsent bool
	settings           func() (objects.Options, error)
	bucket             objects.Bucket
	// recognised is set once a check has confirmed that the bucket is the right one.
	recognised bool
}

// TakeOverFlags declares -take-over, -drop-absent and the storage flags. The returned Places uses the same storage flags.
func TakeOverFlags(set *flag.FlagSet) (*TakeOver, backup.Places) {
	t := &TakeOver{settings: config.ObjectFlags(set)}
	set.BoolVar(&t.wanted, "take-over", false, "take over the bucket, catch up with it, and resume compaction; do not use while the original cluster is running")
	set.BoolVar(&t.dropAbsent, "drop-absent", false,
		"with -take-over: remove all blocks whose objects are gone, such as those that expired, and accept a bucket without any of the index's blocks")
	return t, config.PlacesOf(set, t.settings)
}

// Wanted reports whether -take-over was given. It returns false for a nil receiver. Without -take-over, all other methods do nothing.
func (t *TakeOver) Wanted() bool { return t != nil && t.wanted }

// Bucket returns the bucket that Open has opened.
func (t *TakeOver) Bucket() objects.Bucket { return t.bucket }

// Open opens the cluster's bucket, and checks that it can be listed. Call Open before opening a backup location: both use the same
// storage flags, and opening a backup location overwrites the bucket name in those flags.
func (t *TakeOver) Open(ctx context.Context) error {
	if !t.Wanted() {
		if t != nil && t.dropAbsent {
			return flags.Usagef("-drop-absent needs -take-over")
		}
		return nil
	}
	options, err := t.settings()
	if err != nil {
		return fmt.Errorf("-take-over needs the bucket: %w", err)
	}
	if t.bucket, err = objects.Open(options, prometheus.NewRegistry()); err != nil {
		return fmt.Errorf("-take-over needs the bucket: %w; nothing was changed", err)
	}
	for _, prefix := range []string{blockobject.SegmentPrefix, blockobject.BlockPrefix} {
		found, err := rebuild.HasAny(ctx, t.bucket, prefix)
		if err != nil {
			return fmt.Errorf("the bucket cannot be listed: %w; nothing was changed; see: skerry check bucket", err)
		}
		if found {
			return nil
		}
	}
	return t.wrongBucket("has no blocks")
}

func (t *TakeOver) wrongBucket(why string) error {
	if t.dropAbsent {
		return nil
	}
	return fmt.Errorf("%s %s; nothing was changed: check the -storage settings; if they are right and the blocks have expired, add -drop-absent", t.bucket, why)
}

// CheckAccess checks that the caller can reach the services that Run needs, and has the required roles. It sends empty requests,
// which change nothing and work even on a node without a cluster.
func (t *TakeOver) CheckAccess(ctx context.Context, c *client.Client) error {
	if !t.Wanted() {
		return nil
	}
	conn, err := c.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	index := newClusterIndex(c, conn, "")
	_, err = ask(ctx, c, index.admin.ImportTombstones, &adminv1.ImportTombstonesRequest{})
	if err == nil {
		err = index.Add(ctx, nil)
	}
	var empty *rebuild.RefusedError
	if err == nil || errors.As(err, &empty) {
		return nil
	}
	return fmt.Errorf("-take-over would not be able to catch up with the bucket, so nothing was changed "+
		"(the caller needs the roles operate and write, and the nodes must run this release): %w", err)
}

// Catch connects to the client's address and calls Run. If the restore stays incomplete, the error explains how to resume it.
func (t *TakeOver) Catch(ctx context.Context, std cli.Streams, c *client.Client) error {
	conn, err := c.Dial()
	if err != nil {
		return err
	}
	defer conn.Close()
	complete, err := t.Run(ctx, std, c, conn)
	if !complete {
		return fmt.Errorf("%w; the backup is loaded, but the take-over is not complete: repeat this command, it resumes where it stopped", err)
	}
	return err
}

// Run takes over the bucket, catches up with it, and resumes compaction. It is safe to repeat. If Run returns true together with an
// error, the restore is complete, and the error only reports individual objects that could not be added.
func (t *TakeOver) Run(ctx context.Context, std cli.Streams, c *client.Client, conn *grpc.ClientConn) (complete bool, err error) {
	index := newClusterIndex(c, conn, "")
	restoration, err := index.awaitLoaded(ctx)
	if err != nil {
		return false, err
	}
	if !restoration.Open() {
		if err := index.restorer().TakeOver(ctx, "-take-over was repeated"); err != nil {
			return false, err
		}
		outcome, err := index.restorer().Finished(ctx)
		if err != nil {
			return false, err
		}
		_, err = fmt.Fprintln(std.Out, outcome)
		return true, err
	}
	if err := t.checkIndex(ctx, index); err != nil {
		return false, err
	}
	fmt.Fprintf(std.Out, "taking over %s, and bringing the index up to date with that bucket\n", output.OneLine(t.bucket.String()))
	report, err := t.catchUp(ctx, std, index)
	for attempt := 1; err == nil && report.Verdicts[rebuild.Busy] > 0 && attempt < busyAttempts; attempt++ {
		fmt.Fprintf(std.Out, "%s still being transferred between groups: retrying\n", output.Plural(report.Verdicts[rebuild.Busy], "block"))
		select {
		case <-ctx.Done():
			return false, client.ErrInterrupted
		case <-time.After(busyPause):
		}
		report, err = t.catchUp(ctx, std, index)
	}
	if ctx.Err() != nil {
		return false, client.ErrInterrupted
	}
	if err != nil {
		return false, err
	}
	if err := index.endRestore(ctx, restoration, report); err != nil {
		return false, errors.Join(report.write(std.Out), err)
	}
	return true, errors.Join(report.write(std.Out), report.failure(index.notRebuilt()...))
}

// awaitLoaded waits until the cluster reports the backup as loaded, and returns the cluster's record of the restore. It has to retry,
// because while the directory has no leader, a router returns its own copy of the range map, which may be stale.
func (i *clusterIndex) awaitLoaded(ctx context.Context) (restoration *clusterv1.Restoration, err error) {
	_ = retry.Transient(ctx, loadedTimeout, func() error { // err keeps the last error, with its hints for the user
		var m *clusterv1.RangeMap
		m, err = i.restorer().Map(ctx)
		restoration = m.GetCluster().GetRestoration()
		if restoration.Loading() {
			err = ErrLoading
		}
		if err == nil || noOperatorAccess(err) {
			return nil
		}
		return status.Error(codes.Unavailable, err.Error())
	})
	return restoration, err
}

// catchUp is one pass of skerry rebuild -since.
func (t *TakeOver) catchUp(ctx context.Context, std cli.Streams, index *clusterIndex) (*ScanReport, error) {
	now := time.Now()
	report := newScanReport(std, t.bucket.String(), defaultListed, now)
	defer report.clear()
	// The scan does not really start at the current time: afterRestore moves options.Since back as far as needed.
	options := rebuild.Options{Since: now, Concurrency: defaultConcurrency, Now: now, Found: report.found, Progress: report.progress}
	_, err := index.afterRestore(ctx, &options, t.dropAbsent)
	if err != nil {
		return nil, err
	}
	if options.Tombstones, report.Warnings, err = index.tombstones(ctx); err != nil {
		return nil, err
	}
	report.Counts, err = rebuild.Run(ctx, t.bucket, index, options)
	return report, err
}
