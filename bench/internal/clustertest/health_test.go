package clustertest

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/oklog/ulid/v2"

	"github.com/skerrydb/skerry/proto/blockobject"
)

// awaitSeries waits until, for each pattern, the running nodes together export the given number of matching series.
func awaitSeries(t *testing.T, c *Cluster, want map[string]int) {
	t.Helper()
	for deadline, tick := time.Now().Add(time.Minute), time.Tick(200*time.Millisecond); ; <-tick {
		var all strings.Builder
		for _, n := range c.Nodes {
			if response, err := http.Get("http://" + n.address(httpPort) + "/metrics"); err == nil {
				_, err = io.Copy(&all, response.Body)
				must(t, err, response.Body.Close())
			}
		}
		wrong := map[string]int{}
		for pattern, count := range want {
			if got := len(regexp.MustCompile("\n"+pattern+`\b`).FindAllString(all.String(), -1)); got != count {
				wrong[pattern] = got
			}
		}
		if len(wrong) == 0 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("series: %v, want %v", wrong, want)
		}
	}
}

// The metrics that alerts use follow the cluster's state. Exactly one node exports the cluster-wide metrics, and none does while the
// directory has no leader.
func TestHealthMetrics(t *testing.T) {
	bucket := t.TempDir()
	damaged := filepath.Join(bucket, blockobject.DeadLetterOf("", 1, 0, ulid.Make()).Name())
	must(t, os.MkdirAll(filepath.Dir(damaged), 0o755), os.WriteFile(damaged, []byte("no metadata"), 0o644))
	c := startCluster(t, ClusterOptions{Args: []string{"-storage.filesystem.dir", bucket, "-metastore.index.dlq-recovery-check-interval", "1s"}})
	awaitSeries(t, c, map[string]int{
		"skerry_ready 1": 3, "skerry_node_reporting 1": 3, "skerry_cluster_node_alive.* 1": 3, "skerry_cluster_group_spare_voters.* 1": 3,
		`skerry_dlq_left_entry_age_seconds \d+\.\d+`: 1, "skerry_setting_missing.*cleanup.* 1": 3, "skerry_setting_missing.*storage.* 1": 0,
	})
	must(t, newPyroscope(t, c, c.Nodes[2].Public()).add(t.Context(), letter(1, time.Now())))
	awaitTakenOver(t, c)
	must(t, c.Nodes[0].Process.Kill())
	awaitSeries(t, c, map[string]int{
		"skerry_cluster_node_alive.* 0": 1, "skerry_cluster_group_spare_voters.* 0": 3, "skerry_cluster_group_led.* 1": 3, "skerry_cluster_group_blocks.* 1": 1,
		`skerry_cluster_findings{code="node-silent",severity="warning"} 1`: 1, "skerry_dlq_rejected_entries 1": 1,
		`skerry_server_calls_total{call="AddBlock",code="OK"} 1`: 1,
	})
	must(t, c.Nodes[1].Process.Kill())
	awaitSeries(t, c, map[string]int{"skerry_node_reporting 0": 1, "skerry_cluster_.*": 0, "skerry_group_leader{.* 0": 3})
}
