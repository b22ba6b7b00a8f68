package doctor

import (
	"fmt"
	"strings"
	"time"

	"github.com/skerrydb/skerry/internal/findingcode"
	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// backups reports failed and overdue backups, if the cluster has a backup schedule.
func (d *diagnosis) backups() {
	cluster := d.picture.Map.GetCluster()
	settings, last := cluster.GetSettings(), cluster.GetBackup()
	place, every := settings.GetBackupTo(), settings.BackupEveryOrDefault()
	if place == "" {
		return
	}
	const consequence = "if disks are lost, a restore must read more objects from the bucket, and takes longer"
	if cluster.MayBeCopy() {
		d.find(info, findingcode.BackupWaits, "cluster", "this cluster was restored from a backup or a snapshot, and may be a test copy of a cluster that still uses "+place,
			"no scheduled backups are made", "nothing: scheduled backups start once the index has been reconciled with the bucket")
		return
	}
	d.backupFolders()
	if last.GetError() != "" {
		remedy := "fix the cause; the backup is tried again within 5 minutes"
		if strings.HasPrefix(last.GetError(), nodev1.PlaceFullText) {
			remedy = "make room in " + place + ", or keep fewer backups: skerry settings set backup-keep=N; or remove some: skerry backup remove LOCATION/ID"
		}
		d.find(warning, findingcode.BackupFailed, "cluster", "the last backup failed: "+last.GetError(), consequence, remedy)
	}
	const look = "check the log of the directory group's leader; to find the leader, run: skerry leaders"
	age := d.since(last.GetTakenAt())
	switch {
	case age > 2*every+time.Minute:
		d.find(warning, findingcode.BackupOld, "cluster", fmt.Sprintf("the last backup is %s old, one is due every %s", span(age), span(every)), consequence, look)
	case last.GetPlace() != place:
		d.find(info, findingcode.BackupOld, "cluster", "there is no backup in "+place+" yet", consequence, look)
	}
}

// backupFolders reports the nodes that do not see the folder of scheduled backups.
func (d *diagnosis) backupFolders() {
	var failing alike
	for _, n := range d.Nodes {
		if n.Alive && n.Report.GetBackupFolderError() != "" {
			failing.add(n.ID, n.Report.GetBackupFolderError())
		}
	}
	d.findAlike(failing, warning, findingcode.BackupFolder,
		"backups fail while an affected node leads the directory group, and existing backups may be on the local disk of a single node",
		"mount one shared volume at that path on all nodes, and if the volume is new, make a first backup there: skerry backup -to DIR; "+
			"or use a bucket: skerry settings set backup-to=s3://BUCKET/PREFIX")
}

func (d *diagnosis) restoration() {
	switch r := d.picture.Map.GetCluster().GetRestoration(); {
	case d.outdated():
	case r.Loading():
		d.find(critical, findingcode.RestoreUnfinished, nodev1.GroupNames(r.GetGroupIds()),
			fmt.Sprintf("backup %s from %s is not loaded completely", r.GetBackupId(), r.GetPlace()),
			"reads and writes in these groups fail", "wait for the restore command to finish, or run the command again: it resumes where it stopped")
	case r.Open():
		remedy := "skerry rebuild, with the nodes' -storage settings"
		if d.picture.Map.GetCluster().MayBeCopy() {
			remedy = "nothing if this is a test copy and the original cluster still runs; otherwise: " + remedy
		}
		d.find(critical, findingcode.RebuildNeeded, "cluster", "the index was restored to its state of "+time.Unix(0, r.GetTakenAt()).UTC().Format(time.RFC3339),
			"results are incomplete: newer blocks are missing, queries may refer to deleted objects, and compaction is paused", remedy)
	}
}

func (d *diagnosis) comparisons() {
	for _, g := range d.picture.Map.GetGroups() {
		c, subject := g.GetComparison(), fmt.Sprintf("group %d", g.GetGroupId())
		where := fmt.Sprintf("after log entry %d: %s", c.GetIndex(), clusterv1.DescribeDifferences(c.GetDifferences()))
		const wrong = "query results depend on which replica serves them"
		switch {
		case len(c.GetDifferences()) == 0 && len(c.GetReplaced()) > 0:
			d.find(warning, findingcode.ReplicaReplaced, subject, "a replica differed and was replaced: "+clusterv1.DescribeDifferences(c.GetReplaced()),
				"all replicas agree again, but the cause of the difference may remain",
				"check the disk and memory of the replaced replica's node; to clear this finding, run: skerry check replicas")
		case len(c.GetDifferences()) == 0:
		case c.Repairs() && placement.OnlyUnreadable(c.GetDifferences()):
			d.find(warning, findingcode.ReplicasDiffer, subject, "a minority of the replicas is unreadable "+where, "the group has fewer intact copies",
				"check the node's disk; the replica is replaced automatically, once all groups have all their replicas")
		case c.Repairs():
			d.find(warning, findingcode.ReplicasDiffer, subject, "a minority of the replicas differs "+where, wrong,
				"a replica that differs is replaced automatically, once all groups have all their replicas")
		case c.GetMajority():
			d.find(critical, findingcode.ReplicasDiffer, subject, "a minority of the replicas differs again, right after a replica was replaced, "+where, wrong,
				decommission(c.GetDifferences()[0].GetNodeId()))
		default:
			d.find(critical, findingcode.ReplicasDiffer, subject, "no majority of the replicas agrees "+where, wrong+"; nothing is replaced",
				"keep the old data directories, start nodes with empty data directories, and restore a backup: "+
					"skerry init -nodes HOST:PORT,... -restore BACKUP")
		}
	}
}
