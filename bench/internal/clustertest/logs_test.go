package clustertest

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Damage excuses an unreadable replica on its own node and in its own time, and never different rows.
func TestOnlyInjectedDamageIsExcused(t *testing.T) {
	c := &Cluster{Router: &Process{LogPath: filepath.Join(t.TempDir(), "log")}}
	c.Excuse(Damage{NodeID: "a", From: time.Unix(10, 0), Until: time.Unix(20, 0)})
	for _, test := range []struct {
		message, node  string
		started, ended int64
		excused        bool
	}{
		{LogUnreadable, "a", 12, 13, true},
		{LogUnreadable, "a", 19, 25, true},
		{LogUnreadable, "b", 12, 13, false},
		{LogUnreadable, "a", 8, 9, false},
		{LogUnreadable, "a", 21, 22, false},
		{logDiffer, "a", 12, 13, false},
	} {
		line := fmt.Appendf(nil, "%s\terror\tcontroller\t%s\t{\"replica_node\": %q, \"comparison_started\": %q}\n",
			time.Unix(test.ended, 0).Format(logTime), test.message, test.node, time.Unix(test.started, 0).Format(logTime))
		must(t, os.WriteFile(c.Router.LogPath, line, 0o644))
		if err := c.checkComparisons(); (err == nil) != test.excused {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}
