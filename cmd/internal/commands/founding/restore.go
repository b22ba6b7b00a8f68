package founding

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/skerrydb/skerry/cmd/internal/backup"
	"github.com/skerrydb/skerry/cmd/internal/cli"
	"github.com/skerrydb/skerry/cmd/internal/client"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// Restore founds a cluster of waiting nodes that is laid out like the backup's, and fills it; or goes on with that.
func Restore(ctx context.Context, std cli.Streams, c client.Client, addresses []string, b backup.Backup, reason string) error {
	i := &initialization{client: c, wait: true, waitTimeout: 2 * time.Minute, now: time.Now, pause: pollPause}
	i.restores(b, reason, nil)
	return i.establish(ctx, std, addresses)
}

// open finds the backup of -restore, and reads all of it: a cluster that was founded for it can take no other.
func (i *initialization) open(ctx context.Context, std cli.Streams) error {
	b, err := i.places.Backup(ctx, i.restore)
	if err = cmp.Or(err, b.Whole()); err == nil {
		err = backup.Shown(std, func(progress backup.Progress) error { return b.Verify(ctx, progress) })
	}
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	i.restores(b, client.Actor(), i.given())
	return nil
}

// restores takes from the backup what flags do not say.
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

// checkRestore refuses a cluster that was not founded for the backup.
func (i *initialization) checkRestore(plan founding) error {
	switch r := plan.layout.GetCluster().GetRestoration(); {
	case i.backup == nil && (r == nil || len(plan.rest) == 0), i.backup != nil && r.GetBackupId() == i.backup.GetId():
		return nil
	case r == nil:
		return fmt.Errorf("these nodes are cluster %s, and a backup is restored only into a new one: start nodes with empty data directories", plan.clusterID)
	default:
		return fmt.Errorf("cluster %s was founded for another backup: go on with -restore %s/%s, or start nodes with empty data directories", plan.clusterID, r.GetPlace(), r.GetBackupId())
	}
}

// fill loads the backup, unless that is done.
func (i *initialization) fill(ctx context.Context, std cli.Streams, peers *peers, nodes []greeted, plan founding) error {
	founders := map[string]nodev1.NodeServiceClient{}
	for _, node := range nodes {
		founders[node.id()] = nodev1.NamedClient(peers.at(node.address).conn, nodev1.Names{ClusterID: plan.clusterID, NodeID: node.id()}, true)
	}
	answer, err := client.Call(ctx, &i.client, founders[nodes[0].id()].RangeMap, &nodev1.RangeMapRequest{})
	if err == nil && !answer.GetMap().GetCluster().GetRestoration().Loading() {
		_, err := fmt.Fprintln(std.Out, "the backup is loaded already: skerry doctor tells what is left to do")
		return err
	}
	if err := backup.Shown(std, func(progress backup.Progress) error { return i.backup.Fill(ctx, founders, plan.layout, progress) }); err != nil {
		return fmt.Errorf("%w; the restore is not complete: repeat this command, it goes on where it was", err)
	}
	_, err = fmt.Fprint(std.Out, i.backup.Restored())
	return err
}
