package shardgroup_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/disk"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// tightDisk reports plenty of space for a set number of checks, and almost none afterwards.
type tightDisk struct {
	fakeDisk
	roomy atomic.Int64
}

func (d *tightDisk) Space(string) (uint64, uint64, error) {
	if d.roomy.Add(-1) >= 0 {
		return 1 << 30, 1 << 31, nil
	}
	return 2 << 10, 1 << 31, nil
}

// A node's disk runs out of room for a group's snapshot, either while the node receives the snapshot or while it restores it. The node
// stays alive and reports the problem. It loads the snapshot once there is room, even after restarts.
func TestDataDoesNotFit(t *testing.T) {
	for name, node := range map[string]struct {
		roomy  int64
		stops  bool // whether the node's replicas stop
		joined bool
	}{"received": {}, "restored": {roomy: 2, stops: true}, "restored by one that joined": {roomy: 2, stops: true, joined: true}} {
		t.Run(name, func(t *testing.T) {
			simulated(t, func(t *testing.T, cl *cluster) {
				if node.joined {
					cl.start("a", func(o *shardgroup.Options) { o.Found = true })
					cl.start("b", nil)
					cl.start("c", nil)
					cl.awaitVoters(3)
				} else {
					cl.found("a", "b", "c")
				}
				cl.stop("c")
				blocks := cl.add(cl.node("a"), 0, 60)
				for _, node := range []string{"a", "b"} {
					if err := cl.node(node).CompactLogsTo(4); err != nil {
						t.Fatal(err)
					}
				}
				space := &tightDisk{}
				space.roomy.Store(node.roomy)
				options := func(o *shardgroup.Options) {
					// With an interval of an hour, the watchdog checks the space only once. All later checks are for snapshots.
					o.Disk = disk.Options{Interval: time.Hour, SoftBytes: 1 << 10, HardBytes: 1 << 10, FS: space}
				}
				failed := func() (failed, running int) {
					for _, report := range cl.state().GetNodes() {
						if report.GetReport().GetNode().GetApiAddress() != "c" {
							continue
						}
						for _, replica := range report.GetReport().GetReplicas() {
							if replica.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED && strings.Contains(replica.GetError(), "does not fit on the disk") {
								failed++
							}
						}
					}
					return failed, len(cl.node("c").Groups())
				}
				for range 2 {
					c, err := cl.open("c", options)
					if err != nil {
						t.Fatal(err)
					}
					wait.For(t, "the refusal to be reported", func() bool {
						refused, running := failed()
						return refused > 0 && (running == 3) == !node.stops
					})
					wait.For(t, "the node to say so", func() bool {
						err := c.Ready()
						return err != nil && strings.Contains(err.Error(), "does not fit on the disk")
					})
					select {
					case err := <-c.Failed():
						t.Fatalf("the node ends: %v", err)
					default:
					}
					if level := c.DiskReport().GetLevel(); level != nodev1.DiskReport_LEVEL_LOW {
						t.Errorf("others hear that the disk is %s: the node would be given the group again", level)
					}
					cl.stop("c")
				}
				space.roomy.Store(1 << 40)
				c := cl.start("c", options)
				wantBlocks(t, c, rangeMapSoon(t, c), blocks)
				wait.For(t, "no refusal to be reported", func() bool { refused, running := failed(); return refused == 0 && running == 3 })
			})
		})
	}
}
