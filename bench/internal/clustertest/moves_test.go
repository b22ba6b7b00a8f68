package clustertest

import (
	"context"
	"flag"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skerrydb/skerry/bench/internal/clustertest/workload"
	adminv1 "github.com/skerrydb/skerry/proto/admin/v1"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

var moves = flag.Int("moves", 6, "ranges that move in TestMovesAreInvisible")

// moveTimeout is the client timeout while ranges move. It is generous, to allow for a busy machine.
const moveTimeout = 30 * time.Second

// Ranges move between groups while clients add, query and compact. The clients use only Pyroscope's API, and none of their calls may
// fail.
func TestMovesAreInvisible(t *testing.T) {
	c := startCluster(t, ClusterOptions{Groups: 3, RTT: 50 * time.Millisecond, CallBudget: moveTimeout})
	w, err := workload.New(workload.Options{Routers: []string{c.RouterAddress}, Seed: *seed, Pace: 5 * time.Millisecond, Timeout: moveTimeout})
	must(t, err)
	defer w.Close()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var running sync.WaitGroup
	running.Go(func() { w.Run(ctx) })
	soon(t, "segments to be compacted", func() bool { return w.Jobs.Check().Results > 5 })
	moveRanges(t, binary(t), c.RouterAddress, *moves)
	must(t, w.Settle(t.Context(), time.Minute))
	awaitHistory(t, w)
	stop()
	running.Wait()
	judge(t, w)
	for outcome, err := range w.Errors() {
		t.Errorf("%s, %d times, the first one: %v", outcome, w.Outcomes()[outcome], err)
	}
	t.Logf("%d moves; the slowest calls: %v", *moves, w.Slowest())
	wantNoCrashes(t, c)
	must(t, c.AwaitConverged(t.Context(), time.Minute), c.CheckStores(t.Context()))
}

// movesEach is the number of ranges to move after an upgrade. It is enough to cover both keyspaces.
const movesEach = 4

// wantNoMove checks that a cluster refuses to move ranges before its upgrade is finalized, and that the error names the fix.
func wantNoMove(t *testing.T, binary, address string) {
	t.Helper()
	answer, err := adminv1.NewAdminServiceClient(dialed(t, address)).Status(t.Context(), &adminv1.StatusRequest{})
	must(t, err)
	r := answer.GetMap().GetRanges()[0]
	output, err := moveRange(t, binary, address, r, nextGroup(answer.GetMap(), r.GetGroupId()))
	if err == nil || !strings.Contains(output, "run: skerry upgrade finalize") {
		t.Errorf("a range moves before the upgrade is finalized: %v: %s", err, output)
	}
}

// moveRanges uses the skerry command to move ranges one at a time, each to the next group.
func moveRanges(t *testing.T, binary, address string, count int) {
	t.Helper()
	admin := adminv1.NewAdminServiceClient(dialed(t, address))
	for i := range count {
		answer, err := admin.Status(t.Context(), &adminv1.StatusRequest{})
		must(t, err)
		r := answer.GetMap().GetRanges()[i%len(answer.GetMap().GetRanges())]
		if output, err := moveRange(t, binary, address, r, nextGroup(answer.GetMap(), r.GetGroupId())); err != nil {
			t.Fatalf("move %d, of range %d in group %d: %v: %s", i+1, r.GetRangeId(), r.GetGroupId(), err, output)
		}
	}
}

// nextGroup returns the data group after the given one, wrapping around to the first.
func nextGroup(m *clusterv1.RangeMap, group uint64) uint64 {
	var groups []uint64
	for _, g := range m.GetGroups() {
		if g.GetGroupId() != clusterv1.DirectoryGroup {
			groups = append(groups, g.GetGroupId())
		}
	}
	slices.Sort(groups)
	return groups[(slices.Index(groups, group)+1)%len(groups)]
}

// moveRange runs skerry ranges move, waits for the move, and returns the command's output.
func moveRange(t *testing.T, binary, address string, r *clusterv1.Range, to uint64) (string, error) {
	t.Helper()
	command := exec.CommandContext(t.Context(), binary, "ranges", "move", fmt.Sprint(r.GetRangeId()),
		"-to", fmt.Sprint(to), "-wait", "-wait-timeout", "1m", "-addr", address)
	output, err := command.CombinedOutput()
	return string(output), err
}
