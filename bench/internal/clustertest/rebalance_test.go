package clustertest

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// operator returns a function that runs a skerry command against the cluster. That function takes the command line, the expected exit
// code, and a regular expression that the output must match. It returns the last submatch.
func operator(t *testing.T, binary, address string) func(command string, code int, says string) string {
	return func(command string, code int, says string) string {
		t.Helper()
		run := exec.CommandContext(t.Context(), binary, append(strings.Fields(command), "-addr", address)...)
		output, err := run.CombinedOutput()
		found := regexp.MustCompile(says).FindStringSubmatch(string(output))
		if run.ProcessState.ExitCode() != code || found == nil {
			t.Fatalf("skerry %s: %v, want code %d and %q:\n%s", command, err, code, says, output)
		}
		return found[len(found)-1]
	}
}

// TestRebalance follows the manual's steps for rebalancing, and also makes the mistakes that the manual warns of.
func TestRebalance(t *testing.T) {
	if testing.Short() {
		t.Skip("builds and runs processes")
	}
	c := startCluster(t, ClusterOptions{Binary: binary(t), Founders: 1, Groups: 1})
	skerry, loaded := operator(t, binary(t), c.RouterAddress), t.TempDir()+"/load.json"
	skerry("bench load -blocks 4000 -days 1 -out "+loaded, 0, "")
	skerry("rebalance plan", 0, `4,000(?s:.*)there is one group`)
	skerry("rebalance start", 0, "nothing to do")
	skerry("rebalance pause", 1, "no rebalance is running")
	skerry("rebalance stop", 0, "nothing to do")
	for _, limit := range []string{"rebalance start -rate 0", "rebalance start -moves 0", "settings set rebalance-rate=0", "settings set rebalance-moves=0",
		"settings set rebalance-after=0s", "settings set group-adds=0", "settings set rebalance=on", "rebalance plan -streams.groups 0"} {
		skerry(limit, 2, "want")
	}
	skerry("groups create -fill -streams.groups 3", 1, "cannot spread streams over 3 groups, because there are only 2")
	skerry("groups create -wait", 0, "new: group 3")
	soon(t, "the new group to have a leader", func() bool { return skerry("rebalance plan", 0, `(?s)^(?:.*(-plan))?`) != "" })

	// All data is in segments, so only the groups that own streams hold data. By default a single node gets just one such group, so
	// ask for two.
	old := skerry("rebalance plan -streams.groups 2", 0, `the largest goes from 4\.\d MiB to 2\.[0-4] MiB(?s:.*)start -plan (\w+)`)
	skerry("ranges split 1 -wait", 0, "done")
	skerry("rebalance start -plan "+old, 1, "out of date: ranges were split")
	skerry("rebalance start -plan none", 1, "is not known")
	plan := skerry("rebalance plan -streams.groups 2 -o json", 0, `"plan_id": "(\w+)"`)
	skerry("rebalance start -dry-run -plan "+plan, 0, "nothing was changed")
	skerry("rebalance status", 0, "no rebalance yet")

	// At this rate, copying the 1.7 MiB takes half a minute, so the wait times out.
	skerry("rebalance start -rate 64KiB -moves 1 -wait -wait-timeout 2s -plan "+plan, 3, "[01] of 2 moves made")
	skerry("rebalance pause", 0, "done")
	skerry("groups create -fill", 1, "rebalance 1 has not ended")
	skerry("rebalance start", 1, "rebalance 1 is paused")
	must(t, c.Nodes[0].Process.Kill(), c.Nodes[0].Start(), c.Nodes[0].Process.AwaitReady(t.Context()))
	soon(t, "the directory", func() bool {
		state, err := c.State(t.Context())
		return err == nil && state.GetLeaderNodeId() != ""
	})
	skerry("rebalance status", 0, `rebalance 1 is paused: 64.0 KiB/s at most, ranges move 1 at a time(?s:.*)stream .*(planned|moving)`)
	skerry("rebalance resume -moves 2", 0, "continues")
	skerry("rebalance status", 0, "is running: 64.0 KiB/s at most, ranges move 2 at a time")
	skerry("rebalance stop -wait -reason enough", 0, "done")
	skerry("rebalance status", 0, `is stopped(?s:.*)enough`)

	skerry("groups create -count 2 -fill -streams.groups 4 -wait", 0, `done\s+new: group 4\s+new: group 5`)
	skerry("rebalance plan", 0, `of size 1\.[01](?s:.*)no move would`)
	skerry("bench query -kind tenant-24h -duration 200ms -callers 1 -data "+loaded, 0, "") // bench query checks the responses
}
