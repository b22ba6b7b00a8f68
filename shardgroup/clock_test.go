package shardgroup_test

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/skerrydb/skerry/planner/retention"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
	"github.com/skerrydb/skerry/shardgroup"
	"github.com/skerrydb/skerry/shardgroup/internal/wait"
)

// A node restarts with its clock set to the year 2036, and runs retention sweeps continuously. No data may expire because of that clock,
// whichever groups the node leads. The wrong clock is reported until it is corrected.
func TestWrongClockDeletesNothing(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		m := cl.found("a", "b", "c")
		cl.add(cl.node("a"), 0, 30)
		cl.stop("c")
		var off atomic.Int64
		off.Store(int64(10 * 365 * 24 * time.Hour))
		c := cl.start("c", func(o *shardgroup.Options) {
			o.ClockOff = func() time.Duration { return time.Duration(off.Load()) }
			o.RetentionInterval = 5 * time.Millisecond
			o.Retention = retention.Defaults()
			o.Retention.Periods.Default = 5 * 365 * 24 * time.Hour
		})
		var groups []uint64
		for _, group := range m.GetGroups()[1:] {
			groups = append(groups, group.GetGroupId())
		}
		blocks := func() (n uint64) {
			for _, group := range groups {
				n += c.Describe(group).GetBlocks()
			}
			return n
		}
		wait.For(t, "a wrong clock that leads and sweeps", func() bool {
			for _, group := range groups {
				for _, name := range []string{"a", "b"} { // if c is not the leader, one of these two is
					_ = cl.node(name).TransferLeadership(group, c.Describe(group).GetReplicaId())
				}
			}
			return c.FailedSweeps() > 5
		})
		if c.Sweeps() != 0 || blocks() != 30 {
			t.Errorf("%v sweeps, %d of 30 blocks left", c.Sweeps(), blocks())
		}
		wait.For(t, "the finding, and other leaders", func() bool {
			leads := slices.ContainsFunc(c.Groups(), func(group uint64) bool { return c.LeaderEpoch(group) != 0 })
			return !leads && c.ClockFault() != nil && slices.ContainsFunc(cl.state().GetFindings(), func(finding *nodev1.Finding) bool {
				return finding.GetCode() == "clock-skew" && strings.Contains(finding.GetSubject(), c.ID())
			})
		})
		off.Store(0)
		wait.For(t, "a clock that is right", func() bool { return c.ClockFault() == nil })
		for _, group := range groups {
			if at := time.Unix(0, cl.node("a").Describe(group).GetLogTime()); time.Until(at) > time.Minute {
				t.Errorf("group %d: log time is %v", group, at)
			}
		}
	})
}

// The clocks of all nodes go back an hour. A node that dies afterwards is still detected within the normal time.
func TestSilenceNeedsNoClock(t *testing.T) {
	simulated(t, func(t *testing.T, cl *cluster) {
		cl.found("a", "b", "c")
		var off atomic.Int64
		start := func(name string) {
			cl.start(name, func(o *shardgroup.Options) { o.ClockOff = func() time.Duration { return time.Duration(off.Load()) } })
		}
		for _, name := range []string{"a", "b", "c"} {
			cl.stop(name)
			start(name)
		}
		for silent := false; !silent; {
			// The directory's leader measures how long a node has been silent. So the node to be stopped must not be that leader, and
			// must have sent it a heartbeat.
			off.Store(0)
			counts, victim := cl.state().GetLeaderNodeId(), "b"
			if cl.node(victim).ID() == counts {
				victim = "c"
			}
			dead := cl.node(victim).ID()
			is := func(judge func(*nodev1.NodeLiveness) bool) bool {
				state := cl.state()
				return state.GetLeaderNodeId() != counts || slices.ContainsFunc(state.GetNodes(), func(node *nodev1.NodeLiveness) bool {
					return node.GetNodeId() == dead && judge(node)
				})
			}
			wait.For(t, "a node that lives", func() bool { return is((*nodev1.NodeLiveness).GetAlive) })
			off.Store(int64(-time.Hour))
			cl.stop(victim)
			wait.For(t, "a node that is silent", func() bool {
				return is(func(node *nodev1.NodeLiveness) bool {
					silent = !node.GetAlive() && node.GetSilentFor() > 0 && time.Duration(node.GetSilentFor()) < time.Minute
					return silent
				})
			})
			start(victim)
		}
	})
}
