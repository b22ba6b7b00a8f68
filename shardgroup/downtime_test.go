package shardgroup_test

import (
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// A server is down for two days, and that time must not count towards log time (the time in a group's Raft entries). After the restart,
// tombstones still wait for their full delay, a retried AddBlock for a deleted block is still ignored, and retention's last deletions
// can still be undone.
func TestDowntimeDoesNotCount(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		clock := newClock(blockTime.Add(time.Second))
		start := func() *shardgroup.Node {
			node := cl.start("a", func(o *shardgroup.Options) {
				o.Found, o.Join, o.Groups, o.RTT, o.Now = true, nil, 1, 5*time.Millisecond, clock.now
				o.RetentionInterval, o.Retention = 10*time.Millisecond, retention.Defaults()
				o.Retention.Periods.Overrides = map[string]time.Duration{"brief": time.Hour}
			})
			wait.For(t, "the leader's claim", func() bool { return node.LeaderEpoch(dataGroup) > 0 })
			return node
		}
		node := start()
		m := rangeMap(t, node)
		add(t, node, m, testBlock(99, "brief", 1, 3))
		clock.advance(20 * time.Hour)
		removed := clock.now()
		wait.For(t, "retention", func() bool {
			approveAsked(t, node)
			return len(tombstones(t, node)) == 1
		})
		for serial := range 20 {
			add(t, node, m, testBlock(serial, "", 1, 0, "anna"))
		}
		work := func() { // one poll creates a job, the next one assigns it
			t.Helper()
			poll(t, node, 1)
			answer := poll(t, node, 1).GetPoll()
			for i, job := range answer.GetCompactionJobs() {
				sources, err := sourcesOf(t.Context(), t, node, m, job)
				if err != nil {
					t.Fatal(err)
				}
				poll(t, node, 0, success(answer.GetAssignments()[i], merge(job, sources)))
			}
		}
		work()
		cl.stop("a")
		clock.advance(48 * time.Hour)
		node = start()
		work()
		list, err := node.Service().ListTombstones(t.Context(), &nodev1.ListTombstonesRequest{GroupId: dataGroup})
		listed := list.GetTombstones()
		if len(listed) != 2 || listed[0].GetJob() != "" || listed[0].GetSince()+list.GetLag() != clock.now().UnixNano() {
			t.Fatalf("want two tombstones, of which the first starts to wait now: %v, %v", list, err)
		}
		clock.advance(23 * time.Hour)
		wait.For(t, "the deletion of the segments", func() bool {
			work()
			for _, held := range tombstones(t, node) {
				if blocks := held.GetTombstone().GetBlocks(); blocks != nil && blocks.GetTenant() == "" {
					return false
				}
			}
			return true
		})
		if add(t, node, m, testBlock(0, "", 1, 0, "anna")) {
			t.Error("a compacted segment came back")
		}
		undone, err := node.Service().UndoRetention(t.Context(), &nodev1.UndoRetentionRequest{GroupId: dataGroup, Since: removed.UnixNano()})
		if err != nil || undone.GetOutcome().GetIndexShards() != 1 {
			t.Errorf("the undo gave %v, %v", undone, err)
		}
	})
}

// One node of three runs for two days without a majority. That time must not be added to log time.
func TestTimeWithoutMajorityDoesNotCount(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		clock := newClock(blockTime)
		cl.change = func(o *shardgroup.Options) { o.Now = clock.now }
		cl.found("a", "b", "c")
		cl.add(cl.node("a"), 0, 3)
		cl.stop("b")
		cl.stop("c")
		survivor := cl.node("a")
		wait.For(t, "groups without leaders", func() bool { return survivor.RunningTimeStands(func() { clock.advance(time.Second) }) })
		lost := clock.now()
		clock.advance(48 * time.Hour)
		cl.mustOpen("b", nil)
		cl.ready(cl.node("b"))
		cl.add(survivor, 3, 6)
		for _, group := range survivor.Groups()[1:] {
			if at := time.Unix(0, survivor.Describe(group).GetLogTime()); at.After(lost) {
				t.Errorf("the log time of group %d has passed by %v", group, at.Sub(lost))
			}
		}
	})
}
