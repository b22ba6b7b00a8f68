package founding

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/status"

	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/cli/client"
	"github.com/skerrydb/skerry/cmd/internal/commands/bucket"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup/backup"
)

// Restore creates a new cluster from waiting nodes and loads the backup into it, or resumes an interrupted attempt. The new
// cluster has the layout of the backup's cluster, supersedes it, and becomes the owner of the bucket.
func Restore(ctx context.Context, std cli.Streams, c client.Client, addresses []string, b backup.Backup, reason string, takeOver *bucket.TakeOver) error {
	i := &initialization{client: c, wait: true, waitTimeout: 2 * time.Minute, now: time.Now, pause: pollPause, takeOver: takeOver, supersedes: true}
	i.restores(b, reason, nil)
	return i.establish(ctx, std, addresses)
}

// open finds the backup that -restore names, and verifies all of it. It must run before the cluster is created, because a new
// cluster is tied to one backup: if that backup turns out to be damaged, the cluster cannot load another one.
func (i *initialization) open(ctx context.Context, std cli.Streams) error {
	b, err := i.places.Backup(ctx, i.restore)
	if err = cmp.Or(err, b.Whole()); err == nil {
		err = cli.ShowProgress(std, func(progress backup.Progress) error { return b.Verify(ctx, progress) })
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	i.restores(b, client.Actor(), i.given())
	i.supersedes = i.takeOver.Wanted()
	return i.takeOver.CheckBackup(ctx, b)
}

// restores selects the backup to restore. The numbers of groups and replicas come from the backup, unless flags override them.
func (i *initialization) restores(b backup.Backup, reason string, given map[string]bool) {
	i.backup, i.reason = &b, reason
	groups, streams := b.Groups()
	if !given["groups"] {
		i.groups = max(groups, i.streamGroups)
	}
	if !given["streams.groups"] {
		i.streamGroups = min(streams, i.groups)
	}
	if !given["replication-factor"] {
		i.replicationFactor = b.GetMap().GetCluster().GetSettings().ReplicationFactorOrDefault()
	}
}

// checkRestore fails if the nodes belong to a cluster that was not created for this backup.
func (i *initialization) checkRestore(plan founding) error {
	switch r := plan.layout.GetCluster().GetRestoration(); {
	case i.backup == nil && (r == nil || len(plan.rest) == 0), i.backup != nil && r.GetBackupId() == i.backup.GetId():
		return nil
	case r == nil:
		return fmt.Errorf("these nodes already belong to cluster %s, but a backup is restored only into a new cluster: "+
			"start nodes with empty data directories", plan.clusterID)
	default:
		return fmt.Errorf("cluster %s was created for another backup: resume with -restore %s/%s, or start nodes with empty data directories",
			plan.clusterID, r.GetPlace(), r.GetBackupId())
	}
}

// warnUnlessSuperseding warns if the new cluster should be recorded as the successor of the old one, but is not. This cannot be fixed
// later, because only a cluster's first range map can hold that record.
func (i *initialization) warnUnlessSuperseding(std cli.Streams, plan founding) {
	cluster := plan.layout.GetCluster()
	if !i.supersedes || cluster.Supersedes(i.backup.Cluster()) {
		return
	}
	why := "the new cluster was created without -take-over"
	if !cluster.Supports(clusterv1.FeatureSuccession) {
		why = "the new cluster's nodes run an older release"
	}
	fmt.Fprintf(std.Err, "warning: cluster %s does not supersede the old cluster %s, because %s: the old nodes and routers do not stop by themselves, "+
		"so make sure that they do not run\n", plan.clusterID, i.backup.Cluster(), why)
}

func (i *initialization) clientOf(node greeted) *client.Client {
	c := i.client
	c.Addr = node.address
	return &c
}

// fill loads the backup unless it is already loaded. It then takes over the bucket, if that was requested.
func (i *initialization) fill(ctx context.Context, std cli.Streams, peers *peers, nodes []greeted, plan founding) error {
	d := directory{i, plan.clusterID, map[string]nodev1.NodeServiceClient{}}
	for _, node := range nodes {
		d.founders[node.id()] = nodev1.NamedClient(peers.at(node.address).conn, nodev1.Names{ClusterID: plan.clusterID, NodeID: node.id()}, true)
	}
	outcome := "the backup is loaded already: skerry doctor shows what is left to do\n"
	answer, err := client.Call(ctx, &i.client, d.founders[nodes[0].id()].RangeMap, &nodev1.RangeMapRequest{})
	if err != nil || answer.GetMap().GetCluster().GetRestoration().Loading() {
		if err := d.load(ctx, std, plan.layout); err != nil {
			return fmt.Errorf("%w; the restore is not complete: repeat this command, it resumes where it stopped", err)
		}
		outcome = bucket.Restored(*i.backup)
	}
	if i.takeOver.Wanted() {
		fmt.Fprint(std.Out, bucket.Loaded(*i.backup))
		return i.takeOver.Catch(ctx, std, i.clientOf(nodes[0]))
	}
	if i.supersedes {
		if err := d.operate(ctx, bucket.TakingOver(i.reason)); err != nil {
			return fmt.Errorf("the backup is loaded, but the cluster has not taken over its bucket: %s; repeat this command", status.Convert(err).Message())
		}
	}
	_, err = fmt.Fprint(std.Out, outcome)
	return err
}

func (d directory) load(ctx context.Context, std cli.Streams, first *clusterv1.RangeMap) error {
	reach := func(id string) (backup.Node, error) { return d.founders[id], nil }
	if err := cli.ShowProgress(std, func(progress backup.Progress) error { return d.backup.Load(ctx, reach, first, progress) }); err != nil {
		return err
	}
	return d.operate(ctx, backup.Advance(d.backup.GetId(), clusterv1.Restoration_STATE_LOADED))
}
