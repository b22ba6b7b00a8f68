package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/base/operation"
	"github.com/skerrydb/skerry/internal/retry"
	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/storage/objects"
)

// DirOptions configure the restore of the backup From into the data directory Dir.
type DirOptions struct {
	From, Dir string
	// Groups is the number of data groups; 0 means as many as the backup has.
	Groups   int
	TakeOver TakeOver
	Founder  Founder
}

// Founder creates the cluster of a single server.
type Founder interface {
	// FirstMap returns the map of a new cluster with one new node.
	FirstMap(groups, streamGroups int) (*clusterv1.RangeMap, error)
	// Start starts that node in this process. The node serves no clients.
	Start(ctx context.Context, dir string, first *clusterv1.RangeMap) (SoleNode, error)
}

// SoleNode has the methods of shardgroup.Node that a restore needs.
type SoleNode interface {
	ID() string
	Service() nodev1.NodeServiceServer
	RecoverDeadLetters(objects.Bucket, time.Duration) error
	Close() error
}

// RestoreDir makes the data directory of a single server from a backup.
func (c *Client) RestoreDir(ctx context.Context, options DirOptions) (backup.Backup, error) {
	r := &soleRestore{Client: c, DirOptions: options}
	if err := r.TakeOver.checkHasBlocks(ctx); err != nil {
		return r.backup, operation.NothingChanged(err)
	}
	b, err := c.Places.Backup(ctx, r.From)
	if err = cmp.Or(err, b.Whole()); err != nil {
		return r.backup, err
	}
	if err := r.TakeOver.checkBackup(ctx, b); err != nil {
		return r.backup, operation.NothingChanged(err)
	}
	r.backup = b
	if err := staged(r.Dir, func(stage string) error { return r.run(ctx, stage) }); err != nil {
		if r.tookOver {
			return r.backup, fmt.Errorf("nothing was restored: %w; the failed attempt may have taken over the bucket: "+
				"if the old cluster should keep running, run: skerry dlq take-over -addr OLD_CLUSTER",
				operation.Interrupted(ctx, err))
		}
		return r.backup, fmt.Errorf("nothing was restored: %w", operation.Interrupted(ctx, err))
	}
	next := restoredText(b)
	if r.TakeOver.wanted() {
		next = ""
	}
	err = c.stepf("the data is ready; start the server with: %s\n%s", shell.Command("serve -data-dir ? -config.file FILE", r.Dir), next)
	return r.backup, errors.Join(err, r.leftOut)
}

// soleRestore restores a backup into the data directory of a single server.
type soleRestore struct {
	*Client
	DirOptions
	backup backup.Backup

	// leftOut is an error about the objects that could not be added while the index caught up with the bucket. It makes the command
	// fail, but the restored data directory is kept.
	leftOut error
	// tookOver is set once the take-over has started, after which the bucket's owner record may have changed.
	tookOver bool
}

// run starts a temporary node that serves no clients, loads the backup into it, and stops it.
func (r *soleRestore) run(ctx context.Context, dir string) error {
	b := r.backup
	had, streams := b.Groups()
	groups := cmp.Or(r.Groups, had)
	first, err := r.Founder.FirstMap(groups, min(streams, groups))
	if err != nil {
		return err
	}
	if err := b.Prepare(first, r.Actor); err != nil {
		return err
	}
	displaced, err := r.TakeOver.displaced(ctx, b)
	if err != nil {
		return err
	}
	if r.TakeOver.wanted() && !first.GetCluster().Supersede(displaced) {
		r.Progress.Warn("warning: the data format cannot record that the old cluster is superseded: " +
			"make sure that the old nodes and routers do not run")
	}
	node, err := r.Founder.Start(ctx, dir, first)
	if err != nil {
		return err
	}
	return errors.Join(r.fill(ctx, node, first), node.Close())
}

func (r *soleRestore) fill(ctx context.Context, node SoleNode, first *clusterv1.RangeMap) error {
	// The node needs the bucket to watch its owner during the load, and to write the owner record. Recovery of dead letters
	// stays off (interval 0), because this directory may still be discarded.
	if r.TakeOver.wanted() {
		if err := node.RecoverDeadLetters(r.TakeOver.Bucket, 0); err != nil {
			return err
		}
	}
	founders := map[string]nodev1.NodeServiceClient{node.ID(): router.Direct(node.Service())}
	err := r.Progress.Copying(func(progress backup.Progress) error { return r.backup.Fill(ctx, founders, first, progress) })
	if err != nil || !r.TakeOver.wanted() {
		return err
	}
	_ = r.Progress.Step(loadedText(r.backup))
	// The wait is a dry run, so that a refusal or an interruption is known to leave the bucket unchanged.
	trial := takingOver("", r.TakeOver.Supersede)
	trial.DryRun = true
	r.say("checking that the bucket's owner has stopped, which takes up to 30 s")
	err = retry.Transient(ctx, operation.TakeOverWait, func() error {
		_, err := node.Service().Operate(ctx, trial)
		return err
	})
	if err != nil {
		return errors.New(status.Convert(err).Message())
	}
	r.tookOver = true
	complete, err := r.takeOverInProcess(ctx, node)
	if !complete {
		return fmt.Errorf("%w; repeat this command", err)
	}
	r.leftOut = err
	return nil
}

// takeOverInProcess runs the take-over against a node in this process.
func (r *soleRestore) takeOverInProcess(ctx context.Context, node SoleNode) (complete bool, err error) {
	pool, err := router.NewPool(router.PoolOptions{})
	if err != nil {
		return false, err
	}
	defer pool.Close()
	direct := router.Direct(node.Service())
	routing, err := router.New(router.Options{}, pool.Nodes(node.ID(), direct), router.StaticSeeds(direct), nil, nil)
	if err != nil {
		return false, err
	}
	defer routing.Close()
	conn, stop, err := routing.Connect(router.MaxMessageBytes)
	if err != nil {
		return false, err
	}
	defer stop()
	c := r.at("restore")
	c.Timeout = time.Minute
	return r.TakeOver.run(ctx, c, conn)
}
