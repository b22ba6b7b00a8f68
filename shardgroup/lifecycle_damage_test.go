package shardgroup_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/disk"
)

// A Raft snapshot gets damaged after a node has received it, but before the node has restored it. The node still starts, and gets a new replica.
func TestDamagedSnapshotIsReplaced(t *testing.T) {
	t.Parallel() // the test spends most of its time waiting
	f := newCrew(t)
	f.change = func(o *shardgroup.Options) { ownTransport(t, o) }
	f.found("a", "b", "c")
	f.stop("c")
	blocks := f.add(f.node("a"), 0, 30)
	for _, node := range []string{"a", "b"} {
		if err := f.node(node).CompactLogsTo(4); err != nil {
			t.Fatal(err)
		}
	}
	// The disk has room to receive a snapshot, but not to restore it.
	space := &tightDisk{}
	space.roomy.Store(2)
	c, err := f.open("c", func(o *shardgroup.Options) {
		ownTransport(t, o)
		o.Disk = disk.Options{Interval: time.Hour, SoftBytes: 1 << 10, HardBytes: 1 << 10, FS: space}
	})
	if err != nil {
		t.Fatal(err)
	}
	await(t, "a replica to stop", func() bool { return len(c.Groups()) < 3 })
	old := c.Recorded()
	f.stop("c")
	received, err := filepath.Glob(filepath.Join(f.dir, "c/raft/*/*/snapshot-part-*/snapshot-*/snapshot-*/*.gbsnap"))
	if err != nil || len(received) == 0 {
		t.Fatalf("no snapshot was received: %v", err)
	}
	content, err := os.ReadFile(received[0])
	if err != nil {
		t.Fatal(err)
	}
	content[len(content)-30] ^= 1
	writeFile(t, received[0], string(content))

	states, err := shardgroup.CheckLog(filepath.Join(f.dir, "c"))
	var damaged []uint64
	for _, state := range states {
		if state.Err != nil && strings.Contains(state.Err.Error(), "wrong checksum") {
			damaged = append(damaged, state.GroupID)
		}
	}
	if err != nil || len(damaged) != 1 {
		t.Fatalf("the check finds %v, %v", states, err)
	}
	c = f.start("c", nil)
	await(t, "a new replica", func() bool { return c.Recorded()[damaged[0]] > old[damaged[0]] })
	f.awaitVoters(3)
	wantBlocks(t, c, rangeMapSoon(t, c), blocks)
}
