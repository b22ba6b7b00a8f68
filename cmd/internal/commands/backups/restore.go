package backups

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/cli/flags"
	"github.com/skerrydb/skerry/cmd/internal/cli/output"
	"github.com/skerrydb/skerry/cmd/internal/commands/bucket"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/router"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/backup"
	"github.com/skerrydb/skerry/shardgroup/disk"
)

const restoreHelp = `The data directory must be new or empty. It will hold a single-node cluster with a new id. A
server refuses to start on it until the restore is complete. To restore to several nodes:
skerry init -restore

` + bucket.TakeOverHelp + `
`

func setUpRestore(set *flag.FlagSet) cli.Action {
	takeOver, places := bucket.TakeOverFlags(set)
	from := set.String("from", "", "`BACKUP` the backup to restore")
	dir := set.String("data-dir", "./data", "`DIR` the data directory to create")
	groups := set.Int("groups", 0, "`N` number of data groups, 1 to 1024; 0 means as many as the backed-up cluster had")
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) > 0 || *from == "" || *dir == "" {
			return flags.Usagef("want -from BACKUP and -data-dir DIR, and no argument")
		}
		if *groups < 0 || *groups > 1024 {
			return flags.Usagef("-groups is %d: want 1 to 1024", *groups)
		}
		if err := takeOver.Open(ctx); err != nil {
			return err
		}
		b, err := places.Backup(ctx, *from)
		if err = cmp.Or(err, b.Whole()); err != nil {
			return err
		}
		if err := takeOver.CheckBackup(ctx, b); err != nil {
			return err
		}
		r := &soleRestore{std: std, backup: b, groups: *groups, takeOver: takeOver}
		if err := staged(*dir, func(stage string) error { return r.run(ctx, stage) }); err != nil {
			if r.tookOver {
				return fmt.Errorf("nothing was restored: %w; the failed attempt may have taken over the bucket: if the old cluster should keep running, "+
					"run this against the old cluster: skerry dlq take-over",
					interrupted(ctx, err))
			}
			return fmt.Errorf("nothing was restored: %w", interrupted(ctx, err))
		}
		next := bucket.Restored(b)
		if takeOver.Wanted() {
			next = ""
		}
		_, err = fmt.Fprintf(std.Out, "the data is ready; start the server with: skerry serve -data-dir %s\n%s", output.OneLine(*dir), next)
		return errors.Join(err, r.leftOut)
	}
}

// soleRestore restores a backup into the data directory of a single server.
type soleRestore struct {
	std      cli.Streams
	backup   backup.Backup
	groups   int
	takeOver *bucket.TakeOver

	// leftOut is an error about the objects that could not be added while the index caught up with the bucket. It makes the command
	// fail, but the restored data directory is kept.
	leftOut error
	// tookOver is set once the take-over has started, after which the bucket's owner record may have changed.
	tookOver bool
}

// run starts a temporary node that serves no clients, loads the backup into it, and stops it.
func (r *soleRestore) run(ctx context.Context, dir string) error {
	b := r.backup
	listener, err := net.Listen("tcp", "127.0.0.1:0") // Raft needs an address, even for a single node
	if err != nil {
		return err
	}
	self := &clusterv1.Node{NodeId: uuid.NewString(), RaftAddress: listener.Addr().String(), MinFormat: clusterv1.MinFormat, MaxFormat: clusterv1.MaxFormat}
	had, streams := b.Groups()
	groups := cmp.Or(r.groups, had)
	first, err := shardgroup.NewFounding(shardgroup.FoundingLayout{
		ClusterID: uuid.NewString(), Nodes: []*clusterv1.Node{self}, Groups: groups, StreamGroups: min(streams, groups), CreatedAt: time.Now().UnixNano(),
	})
	if err = errors.Join(err, listener.Close()); err != nil {
		return err
	}
	if err := b.Prepare(first, client.Actor()); err != nil {
		return err
	}
	if r.takeOver.Wanted() && !first.GetCluster().Supersede(b.GetMap().GetCluster()) {
		fmt.Fprintln(r.std.Err, "warning: the data format cannot record that the old cluster is superseded: "+
			"make sure that the old nodes and routers do not run")
	}
	node, err := shardgroup.Open(ctx, shardgroup.Options{
		DataDir: dir, RaftAddress: self.GetRaftAddress(), Founding: first, NodeID: self.GetNodeId(),
		RetentionInterval: -1, Disk: disk.Options{Interval: 200 * time.Millisecond, StallAfter: time.Minute},
	}, zap.NewNop(), prometheus.NewRegistry())
	if err != nil {
		return err
	}
	return errors.Join(r.fill(ctx, node, first), node.Close())
}

func (r *soleRestore) fill(ctx context.Context, node *shardgroup.Node, first *clusterv1.RangeMap) error {
	founders := map[string]nodev1.NodeServiceClient{node.ID(): router.Direct(node.Service())}
	err := cli.ShowProgress(r.std, func(progress backup.Progress) error { return r.backup.Fill(ctx, founders, first, progress) })
	if err != nil || !r.takeOver.Wanted() {
		return err
	}
	fmt.Fprint(r.std.Out, bucket.Loaded(r.backup))
	r.tookOver = true
	// The node needs the bucket to write the owner record. Recovery of dead letters stays off (interval 0), because this directory may
	// still be discarded.
	if err := node.RecoverDeadLetters(r.takeOver.Bucket(), 0); err != nil {
		return err
	}
	complete, err := takeOverInProcess(ctx, r.std, r.takeOver, node)
	if !complete {
		return fmt.Errorf("%w; repeat this command", err)
	}
	r.leftOut = err
	return nil
}

const finishHelp = `skerry rebuild completes a restore automatically. Use this command only if the old cluster neither
added nor compacted blocks after the backup, so that the index need not catch up with the bucket.
Otherwise compaction will find source blocks whose objects are gone, and newer blocks will stay
missing.

This command does not make the cluster the owner of the bucket. For that, run:
skerry dlq take-over
`

func setUpFinish(set *flag.FlagSet) cli.Action {
	c := client.Flags(set)
	return func(ctx context.Context, std cli.Streams, args []string) error {
		if len(args) > 0 {
			return flags.Usagef("unexpected argument %q", args[0])
		}
		return operating(ctx, c, func(o bucket.Operator, m *clusterv1.RangeMap) error {
			outcome, err := o.Finish(ctx, m.GetCluster().GetRestoration())
			if err != nil {
				return err
			}
			if m.GetCluster().GetRestoration().Open() {
				fmt.Fprintln(std.Err, "note: if this cluster takes the place of the old one, make it the owner of the bucket: skerry dlq take-over")
			}
			return look{std: std, format: c.Format}.say(map[string]string{"outcome": outcome}, "%s", outcome)
		})
	}
}
