package controller

import (
	"strings"
	"testing"

	"github.com/skerrydb/skerry/planner/placement"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	"github.com/skerrydb/skerry/statemachine"
)

// An unreadable table is no conflict, and hides no conflict in another table.
func TestUnreadableIsNotDifferent(t *testing.T) {
	type digests = map[string][]byte
	good := digests{"x": {1}, "y": {1}}
	for _, c := range []struct {
		held     digests
		tables   string
		conflict bool
	}{
		{digests{"x": {1}, "y": {2}}, "y", true},
		{digests{"x": {1}}, "y", true},
		{digests{"x": {1}, "y": {}}, "y (unreadable)", false},
		{digests{"x": {2}, "y": {}}, "x, y (unreadable)", true},
		{digests{"y": {}}, "x, y (unreadable)", true},
		{digests{"x": {1}, statemachine.UnlistedTables: {}}, "* (unreadable), y (unreadable)", false},
		{digests{"x": {2}, statemachine.UnlistedTables: {}}, "* (unreadable), x, y (unreadable)", true},
	} {
		all := []digests{good, c.held, good}
		found, _ := placement.Differences(make([]*clusterv1.Replica, len(all)), all)
		markUnreadable(found[0], c.held)
		tables := strings.Join(found[0].GetTables(), ", ")
		if tables != c.tables || conflicting(all) != c.conflict || placement.OnlyUnreadable(found) == c.conflict {
			t.Errorf("%v: got %q and conflict %t, want %q and %t", c.held, tables, conflicting(all), c.tables, c.conflict)
		}
	}
}
