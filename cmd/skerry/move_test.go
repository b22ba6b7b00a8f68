package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/base/output"
	"github.com/skerrydb/skerry/internal/harness/slowtest"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func newMoveRun(t *testing.T) *fakeRun {
	t.Helper()
	r := newFakeRun(t)
	r.cluster.LetMove()
	return r
}

// want runs a command line, and checks its exit code and that its output contains text.
func (r *fakeRun) want(t *testing.T, line string, code int, text string) {
	t.Helper()
	if got := r.run(t.Context(), line); got != code || !strings.Contains(r.out.String()+r.screen.String(), text) {
		t.Errorf("%s: code %d, %q, %q; want %d, %q", line, got, r.out.String(), r.screen.String(), code, text)
	}
}

func TestMoveRange(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel() // The commands pause between their polls.
	r := newMoveRun(t)
	r.want(t, "ranges move 1 -to 3 -dry-run", exitOK, "range 1 goes from group 2 to group 3\ndry run: nothing was changed\n")
	r.want(t, "ranges move 1 -to 3 -wait -actor me -reason hot", exitOK, "range 1 goes from group 2 to group 3\ndone\n")
	for _, want := range []string{
		"operation 8: copying, 25% of 4.0 MiB, 1.0 MiB/s, 3s left", "operation 8: copying, 25% of 4.0 MiB; waiting: group 3 has no leader?",
		"operation 8: the range is in its new group; the old group is removing its copy of the data",
	} {
		if !strings.Contains(r.screen.String(), output.ClearLine+want+output.ClearLine) {
			t.Errorf("no %q in %q", want, r.screen.String())
		}
	}
	last := r.cluster.Wanted[len(r.cluster.Wanted)-1]
	if move := last.GetMove(); move.GetRangeId() != 1 || move.GetGroupId() != 3 || last.GetActor() != "me" || last.GetReason() != "hot" {
		t.Errorf("asked for %v", last)
	}

	// The command is idempotent, so an interrupted script can repeat it.
	r.want(t, "ranges move 1 -to 3 -wait", exitOK, "operation 8 has ended, and the range is in group 3, as range 11\nnothing to do\n")
	r.want(t, "ranges move 11 -to 3", exitOK, "range 11 is in group 3 already\nnothing to do\n")
	r.want(t, "ranges move 1 -to 2", exitFailure, "there is no range 1 any more, operation 8 replaced it: see: skerry ranges")
	if n := len(r.cluster.Wanted); n != 2 {
		t.Errorf("asked %d times, want 2", n)
	}
	r.want(t, "ranges move 3 -to 3 -wait", exitFailure, "operation 9 was given up, the range is in group 2, as range 23: it holds too much?")
	r.want(t, "ranges move 2 -to 2", exitFailure, "FAILED_PRECONDITION: operation 7 is about to replace range 2")
}

func TestMoveIsRefusedEarly(t *testing.T) {
	r := newFakeRun(t)
	r.want(t, "ranges move 1 -to 3", exitFailure, "moving ranges needs data format 4, but the cluster uses 1: once all nodes run this release, "+
		"run: skerry upgrade finalize")
	r.cluster.LetMove()
	r.want(t, "ranges move 1 -to 77", exitFailure, "there is no group 77: see: skerry groups")
	r.want(t, "ranges move 99 -to 3", exitFailure, "there is no range 99: see: skerry ranges")
	r.want(t, "operations pause 99", exitFailure, "there is no operation 99: see: skerry operations")
	r.want(t, "operations cancel 7", exitFailure, "operation 7 is a split: only moves can be paused, resumed and cancelled")
	if len(r.cluster.Wanted) > 0 {
		t.Errorf("asked for %v", r.cluster.Wanted)
	}
}

func TestControlMoves(t *testing.T) {
	slowtest.Skip(t)
	t.Parallel() // The commands pause between their polls.
	r := newMoveRun(t)
	r.want(t, "ranges move 1 -to 3", exitOK, "accepted: the change continues in the background; see: skerry operations -addr "+r.addr+"\n")
	r.want(t, "operations pause 8 -reason night", exitOK, "ACTION_PAUSE operation 8\ndone\n")
	r.want(t, "operations pause 8", exitOK, "nothing to do: the cluster is already in that state\n")
	r.want(t, "operations pause 8 -dry-run -o json", exitOK, `"would_change": false`)
	r.want(t, "operations resume 8 -dry-run -o json", exitOK, `"would_change": true`)
	r.want(t, "operations", exitOK, "operation 8: paused; ")
	r.want(t, "ranges move 1 -to 3 -wait -wait-timeout 100ms", exitPending, "operation 8 is already moving the range")
	r.want(t, "operations resume 8 -wait", exitOK, "ACTION_RESUME operation 8\ndone\n")
	r.want(t, "operations resume 8 -wait", exitOK, "nothing to do\n")
	r.want(t, "operations cancel 8", exitFailure,
		"operation 8 has ended, and the range is in group 3, as range 11; to move the range back: skerry ranges move 11 -to 2")

	r.want(t, "ranges move 11 -to 2", exitOK, "accepted")
	r.want(t, "operations cancel 9 -dry-run", exitOK, "dry run: nothing was changed\n")
	r.want(t, "operations cancel 9 -reason no", exitOK, "accepted")
	if got := r.cluster.State.Operations[3].State; got != clusterv1.Operation_STATE_GIVEN_UP {
		t.Errorf("it is %s", got)
	}
	r.want(t, "operations cancel 9 -wait", exitOK, "operation 9 was given up already\ndone\n")
	r.want(t, "operations cancel 9", exitOK, "operation 9 was given up already, and the range is in group 3, as range 31\nnothing to do\n")
	r.want(t, "operations resume 9", exitFailure, "operation 9 was given up, and the range is in group 3, as range 31")
	last := r.cluster.Wanted[len(r.cluster.Wanted)-1]
	if control := last.GetControlOperation(); control.GetAction() != nodev1.ControlOperationAction_ACTION_CANCEL || control.GetOperationId() != 9 ||
		last.GetReason() != "no" {
		t.Errorf("asked for %v", last)
	}
}

func TestRemoveGroup(t *testing.T) {
	t.Parallel() // The commands pause between their polls.
	r := newFakeRun(t)
	r.want(t, "groups remove 3", exitFailure, "moving ranges needs data format 4, but the cluster uses 1")
	r.cluster.LetMove()
	r.cluster.State.Map.Cluster.NextGroupId = 9
	r.want(t, "groups remove 1", exitUsage, "group 1 is the directory group, which cannot be removed")
	r.want(t, "groups remove 9", exitFailure, "there is no group 9: see: skerry groups")
	if len(r.cluster.Wanted) > 0 {
		t.Errorf("asked for %v", r.cluster.Wanted)
	}

	r.want(t, "groups remove 3", exitOK, "accepted: the change continues in the background; see: skerry operations -addr "+r.addr+"\n")
	r.want(t, "groups remove 3 -keep", exitOK, "done\n")
	r.want(t, "groups remove 3 -keep -wait", exitOK, "nothing to do: the cluster is already in that state\n")
	r.want(t, "groups remove 3 -wait", exitOK, "done\n")
	for _, want := range []string{"group 3 still has 1 range", "group 3 is empty and about to be removed"} {
		if !strings.Contains(r.screen.String(), output.ClearLine+want) {
			t.Errorf("no %q in %q", want, r.screen.String())
		}
	}

	// The command can be repeated after its wait has timed out.
	r.want(t, "groups remove 3 -wait", exitOK, "group 3 was removed already\nnothing to do\n")
	r.want(t, "groups remove 3 -keep", exitFailure, "group 3 was removed already; to create a new group: skerry groups create")
}

// The command prints the ids of new groups, because the user needs them to move ranges there.
func TestCreatedGroupsAreNamed(t *testing.T) {
	r := newFakeRun(t)
	next := len(r.cluster.State.Map.Groups) + 1
	r.want(t, "groups create -wait", exitOK, fmt.Sprintf("\ndone\nnew: group %d\n", next))
	r.want(t, "groups create", exitOK, fmt.Sprintf("see: skerry groups -addr %s\nnew: group %d\n", r.addr, next+1))
}
