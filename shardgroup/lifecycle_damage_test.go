package shardgroup_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/disk"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// A Raft snapshot gets damaged after a node has received it, but before the node has restored it. The node still starts, and gets a new replica.
func TestDamagedSnapshotIsReplaced(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		cl.stop("c")
		blocks := cl.add(cl.node("a"), 0, 30)
		for _, node := range []string{"a", "b"} {
			if err := cl.node(node).CompactLogsTo(4); err != nil {
				t.Fatal(err)
			}
		}
		// The disk has room to receive a snapshot, but not to restore it.
		space := &tightDisk{}
		space.roomy.Store(2)
		c, err := cl.open("c", func(o *shardgroup.Options) {
			o.Disk = disk.Options{Interval: time.Hour, SoftBytes: 1 << 10, HardBytes: 1 << 10, FS: space}
		})
		if err != nil {
			t.Fatal(err)
		}
		wait.For(t, "a replica to stop", func() bool { return len(c.Groups()) < 3 })
		old := c.Recorded()
		cl.stop("c")
		received, err := filepath.Glob(filepath.Join(cl.dir, "c/raft/*/*/snapshot-part-*/snapshot-*/snapshot-*/*.gbsnap"))
		if err != nil || len(received) == 0 {
			t.Fatalf("no snapshot was received: %v", err)
		}
		content, err := os.ReadFile(received[0])
		if err != nil {
			t.Fatal(err)
		}
		content[len(content)-30] ^= 1
		writeFile(t, received[0], string(content))

		states, err := shardgroup.CheckLog(filepath.Join(cl.dir, "c"))
		var damaged []uint64
		for _, state := range states {
			if state.Err != nil && strings.Contains(state.Err.Error(), "wrong checksum") {
				damaged = append(damaged, state.GroupID)
			}
		}
		if err != nil || len(damaged) != 1 {
			t.Fatalf("the check finds %v, %v", states, err)
		}
		c = cl.start("c", nil)
		wait.For(t, "a new replica", func() bool { return c.Recorded()[damaged[0]] > old[damaged[0]] })
		cl.awaitVoters(3)
		wantBlocks(t, c, rangeMapSoon(t, c), blocks)
	})
}
