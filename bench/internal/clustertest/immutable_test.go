package clustertest

import (
	"testing"
)

// A rollout replaces all machines of a loaded cluster, and their disks go with them. It knows only the manual's recipe:
// the termination hook, and /readyz (invariant ready-means-spare).
func TestImmutableMachines(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and runs processes")
	}
	for name, rollout := range map[string]struct{ startsFirst, hook bool }{
		"start first": {true, true}, "stop first": {false, true}, "the hook fails": {false, false},
	} {
		t.Run(name, func(t *testing.T) {
			c := startCluster(t, ClusterOptions{Binary: binary(t), Spares: 3, Groups: 2})
			skerry, loaded := operator(t, binary(t), c.RouterAddress), t.TempDir()+"/load.json"
			skerry("bench load -blocks 500 -days 1 -out "+loaded, 0, "")
			replace := func() {
				for i, old := range c.Nodes[:3] {
					fresh := c.Nodes[3+i]
					if rollout.startsFirst {
						must(t, fresh.Start(), fresh.Process.AwaitReady(t.Context()))
					}
					if rollout.hook {
						operator(t, binary(t), old.Advertised())("decommission -force -wait "+old.Advertised(), 0, "done")
					}
					_ = old.Process.Kill() // A removed node may have exited already.
					must(t, old.Wipe())
					if !rollout.startsFirst {
						must(t, fresh.Start(), fresh.Process.AwaitReady(t.Context()))
					}
				}
			}
			if rollout.hook {
				underLoad(t, c, replace)
			} else { // A write may time out when a leader is killed.
				skerry("settings set repair-after=10s", 0, "")
				replace()
			}
			skerry("bench query -kind tenant-24h -duration 200ms -callers 1 -data "+loaded, 0, "") // This checks the responses.
		})
	}
}
