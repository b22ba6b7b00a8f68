package shardgroup_test

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/disk"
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
	t.Parallel() // the test spends most of its time waiting
	for name, node := range map[string]struct {
		roomy  int64
		stops  bool // whether the node's replicas stop
		joined bool
	}{"received": {}, "restored": {roomy: 2, stops: true}, "restored by one that joined": {roomy: 2, stops: true, joined: true}} {
		t.Run(name, func(t *testing.T) {
			f := newCrew(t)
			f.change = func(o *shardgroup.Options) { ownTransport(t, o) }
			if node.joined {
				f.start("a", func(o *shardgroup.Options) { ownTransport(t, o); o.Found = true })
				f.start("b", nil)
				f.start("c", nil)
				f.awaitVoters(3)
			} else {
				f.found("a", "b", "c")
			}
			f.stop("c")
			blocks := f.add(f.node("a"), 0, 60)
			for _, node := range []string{"a", "b"} {
				if err := f.node(node).CompactLogsTo(4); err != nil {
					t.Fatal(err)
				}
			}
			space := &tightDisk{}
			space.roomy.Store(node.roomy)
			options := func(o *shardgroup.Options) {
				ownTransport(t, o)
				// With an interval of an hour, the watchdog checks the space only once. All later checks are for snapshots.
				o.Disk = disk.Options{Interval: time.Hour, SoftBytes: 1 << 10, HardBytes: 1 << 10, FS: space}
			}
			failed := func() (failed, running int) {
				for _, report := range f.state().GetNodes() {
					if report.GetReport().GetNode().GetApiAddress() != "c" {
						continue
					}
					for _, replica := range report.GetReport().GetReplicas() {
						if replica.GetState() == nodev1.ReplicaState_REPLICA_STATE_FAILED && strings.Contains(replica.GetError(), "does not fit on the disk") {
							failed++
						}
					}
				}
				return failed, len(f.node("c").Groups())
			}
			for range 2 {
				c, err := f.open("c", options)
				if err != nil {
					t.Fatal(err)
				}
				await(t, "the refusal to be reported", func() bool {
					refused, running := failed()
					return refused > 0 && (running == 3) == !node.stops
				})
				await(t, "the node to say so", func() bool {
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
				f.stop("c")
			}
			space.roomy.Store(1 << 40)
			c := f.start("c", options)
			wantBlocks(t, c, rangeMapSoon(t, c), blocks)
			await(t, "no refusal to be reported", func() bool { refused, running := failed(); return refused == 0 && running == 3 })
		})
	}
}
