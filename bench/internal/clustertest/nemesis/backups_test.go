package nemesis_test

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/skerrydb/skerry/bench/internal/clustertest"
)

var (
	backups  = flag.Bool("nemesis.backups", false, "with -nemesis.rebalance: the cluster makes backups and compares its replicas, every few seconds")
	restores = flag.Int("nemesis.restores", 0, "with -nemesis.backups: restore only this many backups, spread evenly over the run; 0 restores all")
)

// judgeBackups checks that replicas were compared, and that each backup restores to a valid store.
func judgeBackups(t *testing.T, c *clustertest.Cluster, binary, place string) {
	comparisons := logged(t, c, "the controller completed a step\t{\"action\": \"compare the replicas")
	manifests, _ := filepath.Glob(filepath.Join(place, "*", "backups", "*Z"))
	count := len(manifests)
	if *restores > 0 {
		count = min(count, *restores)
	}
	for i := range count {
		// Backups are named by their time, so the last step restores the newest one.
		manifest := manifests[(i+1)*len(manifests)/count-1]
		dir := t.TempDir()
		for _, args := range [][]string{{"restore", "-from", filepath.Join(place, filepath.Base(manifest))}, {"inspect", "check"}} {
			if said, err := exec.CommandContext(t.Context(), binary, append(args, "-data-dir", dir)...).CombinedOutput(); err != nil {
				t.Errorf("skerry %v: %v: %s", args, err, said)
			}
		}
		// An hour makes about 700 backups, whose restored copies would fill the disk.
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	}
	t.Logf("%d comparisons, %d of %d backups restored", comparisons, count, len(manifests))
	if comparisons == 0 || len(manifests) == 0 {
		t.Error("that is too little to tell anything")
	}
}
