package server

import (
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func TestScheduleAfterARestore(t *testing.T) {
	const loading, loaded, done = clusterv1.Restoration_STATE_LOADING, clusterv1.Restoration_STATE_LOADED, clusterv1.Restoration_STATE_DONE
	for name, test := range map[string]struct {
		from         string
		state        clusterv1.Restoration_State
		predecessors []string
		due          bool
	}{
		"a copy":                         {"old", loaded, nil, false},
		"a copy that has caught up":      {"old", done, nil, true},
		"a successor":                    {"old", loaded, []string{"old"}, true},
		"a successor that is not loaded": {"old", loading, []string{"old"}, false},
		"some groups were recovered":     {"new", loaded, nil, true},
	} {
		cluster := &clusterv1.Cluster{
			ClusterId: "new", Predecessors: test.predecessors, Settings: &clusterv1.Settings{BackupTo: "/backups"},
			Restoration: &clusterv1.Restoration{ClusterId: test.from, State: test.state},
		}
		if due := new(schedule).due(cluster, time.Now()); due != test.due {
			t.Errorf("%s: due is %t", name, due)
		}
	}
}
