package main

import (
	"path/filepath"
	"strings"
	"testing"
)

// The sample blocks in the repository cover a few minutes of a past day. After a shift with -end, a query for the last hour finds
// them, and retention keeps them.
func TestSamplesMoveToToday(t *testing.T) {
	s := startServe(t, t.TempDir())
	files, err := filepath.Glob("../../proto/testdata/blocks/*.pb")
	if err != nil {
		t.Fatal(err)
	}
	mustSkerry(t, append([]string{"block", "add", "-end", "now", "-addr", s.conn.Target()}, files...)...)
	blocks := readBlocks(t, "../../proto/testdata/blocks/*.pb")
	found := mustSkerry(t, "query", "{}", "-addr", s.conn.Target(), "-tenant", "t-single,tenant-0,tenant-1,tenant-2,tenant-3,tenant-4")
	if lines := strings.Count(found, "\n"); lines != len(blocks)+1 {
		t.Errorf("%d lines for %d blocks:\n%s", lines, len(blocks), found)
	}
	if plan := mustSkerry(t, "retention", "plan", "-addr", s.conn.Target()); !strings.Contains(plan, "\nwould remove 0 shards") {
		t.Error(plan)
	}
}
