package clock

import (
	"testing"
	"testing/synctest"
	"time"
)

// open starts a replica of a data group on each node, with the log time that it has stored.
func (c *cluster) open(logTime time.Time) (replicas []*Group) {
	for _, node := range c.nodes {
		g := node.Group()
		g.Applied(logTime.UnixNano())
		g.Led(true)
		replicas = append(replicas, g)
	}
	return replicas
}

// wantPassed checks that the difference between two log times is the expected duration, or exceeds it by at most 1%.
func wantPassed(t *testing.T, what string, from, to time.Time, want time.Duration) {
	t.Helper()
	if got := to.Sub(from); got < want || got > want+want/CatchUp {
		t.Errorf("%s: log time passed by %v, want %v", what, got, want)
	}
}

// Neither downtime nor the wall clock at startup moves the log time of data groups.
func TestStopsDoNotCount(t *testing.T) {
	for _, test := range []struct {
		name        string
		nodes       int
		down, ahead time.Duration
	}{
		{"a cluster is down for two days", 3, 48 * time.Hour, 0},
		{"a server is down for two days", 1, 48 * time.Hour, 0},
		{"all nodes start with clocks ahead", 3, 0, 48 * time.Hour},
		{"a server starts with its clock ahead", 1, 0, 48 * time.Hour},
		{"all nodes start with clocks behind", 3, time.Hour, -48 * time.Hour},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				stopped := time.Now()
				time.Sleep(test.down)
				c := newCluster(test.nodes)
				for i := range c.off {
					c.off[i] = test.ahead
				}
				replicas := c.open(stopped)
				c.beat(100)
				for _, g := range replicas {
					wantPassed(t, "after 100 s", stopped, g.Now(), 100*time.Second)
				}
			})
		})
	}
}

// A node keeps running after its cluster has lost the majority. That time must not be added to log time.
func TestTimeWithoutLeadersDoesNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, lost := newCluster(3), time.Now()
		survivor := c.open(lost)[0]
		survivor.Led(false)
		time.Sleep(48 * time.Hour)
		survivor.Led(true)
		time.Sleep(time.Minute)
		wantPassed(t, "a minute after the majority is back", lost, survivor.Now(), time.Minute)
	})
}

// All data groups need the same log time, even idle groups and new groups on new nodes, because tombstones move between groups
// together with their ranges.
func TestDataGroupsShareOneTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped := time.Now()
		time.Sleep(48 * time.Hour)
		c := newCluster(3)
		idle, busy, wrong, created := c.nodes[0].Group(), c.nodes[1].Group(), c.nodes[1].Group(), c.nodes[2].Group()
		idle.Applied(stopped.Add(-time.Hour).UnixNano())
		busy.Applied(stopped.UnixNano())
		wrong.Applied(stopped.AddDate(10, 0, 0).UnixNano())
		c.beat(2)
		for name, g := range map[string]*Group{"idle": idle, "busy": busy, "new": created} {
			wantPassed(t, name, stopped, g.Now(), 0)
		}
	})
}

// A newly added group may get its first entry right after all nodes have started, before its node knows the running time. That
// must not move the running time.
func TestAddedGroupDoesNotMoveTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped := time.Now()
		time.Sleep(48 * time.Hour)
		c := newCluster(3)
		added := c.nodes[2].Group()
		added.Applied(added.Now().UnixNano())
		old := c.nodes[0].Group()
		old.Applied(stopped.UnixNano())
		c.beat(2)
		wantPassed(t, "the group with data", stopped, old.Now(), 0)
		wantPassed(t, "the added group", stopped, added.Now(), 0)

		first := newCluster(3).nodes[0].Group()
		first.Found()
		wantPassed(t, "the first group of a new cluster", time.Now(), first.Now(), 0)
	})
}

func TestRunningTimeCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped := time.Now()
		time.Sleep(time.Hour)
		c := newCluster(1)
		node, g := c.nodes[0], c.open(stopped)[0]
		wall, logTime := time.Now(), g.Now()
		for _, lag := range []time.Duration{time.Hour, 30 * time.Minute, 0} {
			if got := node.Lag(); got != lag || !g.Now().Add(lag).Equal(time.Now()) {
				t.Errorf("the lag is %v and log time is %v behind, want %v", got, time.Since(g.Now()), lag)
			}
			if got := time.Unix(0, node.LogTimeBefore(wall.UnixNano())); !got.Equal(logTime) {
				t.Errorf("with a lag of %v the start was at log time %v, want %v", lag, got, logTime)
			}
			time.Sleep(50 * time.Hour)
		}
		wantPassed(t, "once it has caught up", time.Now(), g.Now(), 0)
	})
}

// Time without a leader must not add to a group's lag, because recovery uses the lag to compute when the replica's last entry was written.
func TestLagOfAGroupWithoutALeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stopped := time.Now()
		time.Sleep(24 * time.Hour)
		c := newCluster(1)
		g := c.open(stopped)[0]
		g.Led(false)
		time.Sleep(time.Hour)
		if lag, known := g.Lag(); lag != 24*time.Hour || !known {
			t.Errorf("the lag is %v, known: %t", lag, known)
		}
		if _, known := c.nodes[0].Group().Lag(); known {
			t.Error("a replica that never had a leader knows its lag")
		}
	})
}
