package backup

import (
	"context"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/skerrydb/skerry/internal/shell"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// folderLag is how long it may take until one machine's write to a network file system is visible on another machine.
const folderLag = 2 * time.Minute

// checkFolder returns an error if scheduled backups go to a folder that this machine does not see.
//
// If a volume is not mounted or not shared, its path leads to the machine's own disk instead. To detect that, the check requires
// the folder to exist. The folder must also contain the last backup that the cluster recorded there, or a later backup. After
// switching to a new volume, an operator makes the check pass by taking a manual backup to that volume.
func (p Places) checkFolder(ctx context.Context, cluster *clusterv1.Cluster) error {
	place, last := cluster.GetSettings().GetBackupTo(), cluster.GetBackup()
	if place == "" {
		return nil
	}
	options, err := p(place)
	if err != nil || options.Folder == "" {
		return err
	}
	held, err := os.ReadDir(options.Folder)
	if err != nil {
		return fmt.Errorf("%w: mount the volume; if the directory is new, create it yourself, because scheduled backups do not create it", err)
	}
	if last.GetPlace() != place {
		return nil
	}
	lacks := fmt.Errorf("the directory %s lacks the last backup, %s: mount the same volume on all nodes; "+
		"if this is the right volume, run this on a node, as the node's user: %[3]s", place, last.GetId(), shell.Command("backup -to ?", place))
	if len(held) == 0 {
		return lacks
	}
	store, err := p.Existing(place)
	if err != nil {
		return err
	}
	// Check the list of recent backup ids first, because that list still names the last backup even if an operator has removed it.
	recent, err := store.recent(ctx, cluster.GetClusterId())
	if err != nil || slices.ContainsFunc(recent, func(id string) bool { return id >= last.GetId() }) {
		return err
	}
	if len(recent) > 0 && time.Since(time.Unix(0, last.GetTakenAt())) < folderLag {
		return nil
	}
	found, err := store.exists(ctx, Entry{cluster.GetClusterId(), last.GetId()})
	if err != nil || found {
		return err
	}
	return lacks
}
