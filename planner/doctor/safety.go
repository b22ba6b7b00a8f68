package doctor

import (
	"fmt"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// backups speaks only of clusters with a schedule.
func (d *diagnosis) backups() {
	cluster := d.picture.Map.GetCluster()
	settings, last := cluster.GetSettings(), cluster.GetBackup()
	if settings.GetBackupTo() == "" {
		return
	}
	const consequence = "after a loss of disks a rebuild has more objects to read, and deletions of tenants since the last backup are forgotten"
	if last.GetError() != "" {
		d.find(warning, "backup-failed", "cluster", "the last backup failed: "+last.GetError(), consequence, "mend the cause; it is tried again by itself")
	}
	const look = "see the log of the directory's leader, or try by hand: skerry backup"
	switch age := d.since(last.GetTakenAt()); {
	case last.GetId() == "":
		d.find(info, "backup-old", "cluster", "there is no backup yet", consequence, look)
	case age > 2*settings.BackupEveryOrDefault()+time.Minute:
		d.find(warning, "backup-old", "cluster", fmt.Sprintf("the last backup is %s old, one is due every %s", span(age), span(settings.BackupEveryOrDefault())), consequence, look)
	}
}

func (d *diagnosis) restoration() {
	switch r := d.picture.Map.GetCluster().GetRestoration(); {
	case r.Loading():
		d.find(critical, "restore-unfinished", nodev1.GroupNames(r.GetGroupIds()), fmt.Sprintf("backup %s of %s is not loaded completely", r.GetBackupId(), r.GetPlace()),
			"writes to these ranges and reads of them fail", "wait for the command that restores, or repeat it: it goes on where it was")
	case r.Open():
		d.find(critical, "rebuild-needed", "cluster", "the index was restored to its state of "+time.Unix(0, r.GetTakenAt()).UTC().Format(time.RFC3339),
			"younger blocks are missing, queries may name objects that are gone, and compaction is paused", "skerry rebuild, with the nodes' -storage settings")
	}
}

func (d *diagnosis) comparisons() {
	for _, g := range d.picture.Map.GetGroups() {
		c, subject := g.GetComparison(), fmt.Sprintf("group %d", g.GetGroupId())
		where := fmt.Sprintf("after log entry %d: %s", c.GetIndex(), clusterv1.DescribeDifferences(c.GetDifferences()))
		const wrong = "answers depend on which replica is asked"
		switch {
		case len(c.GetDifferences()) == 0 && len(c.GetReplaced()) > 0:
			d.find(warning, "replica-replaced", subject, "a replica differed and was replaced: "+clusterv1.DescribeDifferences(c.GetReplaced()),
				"all agree again, but the cause may still be there", "check that node's disk and memory; skerry check replicas ends this finding")
		case len(c.GetDifferences()) == 0:
		case c.Repairs():
			d.find(warning, "replicas-differ", subject, "a minority differs "+where, wrong, "it is replaced by itself, once all groups have all their replicas")
		case c.GetMajority():
			d.find(critical, "replicas-differ", subject, "a minority differs again, right after a replica was replaced, "+where, wrong, "take the node out: skerry decommission NODE")
		default:
			d.find(critical, "replicas-differ", subject, "no majority agrees "+where, wrong+"; nothing is replaced", "keep copies of the data directories, and restore a backup: skerry init -restore")
		}
	}
}
