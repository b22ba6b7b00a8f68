package cluster

import (
	"encoding/json"
	"math"
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// moveIn returns an operation that moves range 1 from group 2 to group 3.
func moveIn(state clusterv1.Operation_State, paused bool, fault string, progress *clusterv1.MoveProgress) *clusterv1.Operation {
	return &clusterv1.Operation{
		OperationId: 9, Kind: clusterv1.Operation_KIND_MOVE, State: state, GroupId: 2, Paused: paused, Error: fault, Progress: progress,
		Before: []*clusterv1.Range{{RangeId: 1, GroupId: 2}}, After: []*clusterv1.Range{{RangeId: 11, GroupId: 3}},
		Kept: []*clusterv1.Range{{RangeId: 21, GroupId: 2}},
	}
}

const (
	running = clusterv1.Operation_STATE_RUNNING
	moved   = clusterv1.Operation_STATE_MOVED
	givenUp = clusterv1.Operation_STATE_GIVEN_UP
)

func TestMovesAreTold(t *testing.T) {
	copying := func(bytes, total, speed uint64, waits string) *clusterv1.MoveProgress {
		return &clusterv1.MoveProgress{Phase: "copying", Bytes: bytes, TotalBytes: total, BytesPerSecond: speed, Waits: waits}
	}
	for name, c := range map[string]struct {
		move *clusterv1.Operation
		want string
	}{
		"unheard":        {moveIn(running, false, "", nil), "  operation 9: no progress reported yet\n"},
		"begins":         {moveIn(running, false, "", &clusterv1.MoveProgress{}), "  operation 9: beginning\n"},
		"copies":         {moveIn(running, false, "", copying(42<<20, 100<<20, 1<<20, "")), "  operation 9: copying, 42% of 100.0 MiB, 1.0 MiB/s, 58s left\n"},
		"more than told": {moveIn(running, false, "", copying(12, 10, 1, "")), "  operation 9: copying, 12 B so far, 1 B/s\n"},
		"for ever":       {moveIn(running, false, "", copying(0, 1<<40, 1, "")), "  operation 9: copying, 0% of 1.0 TiB, 1 B/s\n"},
		"impossible":     {moveIn(running, false, "", copying(5, math.MaxUint64, 1, "")), "  operation 9: copying, 5 B so far, 1 B/s\n"},
		"waits": {
			moveIn(running, false, "", copying(1, 4, 9, "a disk\x1b is full")),
			"  operation 9: copying, 25% of 4 B; waiting: a disk? is full\n" +
				"    do: nothing, if this is temporary; see: skerry doctor; or, to leave the range where it is: skerry operations cancel 9\n",
		},
		"paused": {
			moveIn(running, true, "", copying(1, 4, 9, "paused")),
			"  operation 9: paused; copying, 25% of 4 B\n    do: skerry operations resume 9; or, to leave the range where it is: skerry operations cancel 9\n",
		},
		"moved": {moveIn(moved, false, "", nil), "  operation 9: the range is in its new group; the old group is removing its copy of the data\n"},
		"moved, waits": {
			moveIn(moved, true, "", copying(1, 4, 9, "no leader")),
			"  operation 9: the range is in its new group; the old group is removing its copy of the data; waiting: no leader\n" +
				"    do: nothing, if this is temporary; " +
				"see: skerry doctor\n",
		},
		"given up": {moveIn(givenUp, false, "too large", nil), "  operation 9: given up (too large); group 3 is removing its partial copy\n"},
		"done":     {moveIn(clusterv1.Operation_STATE_DONE, false, "", nil), ""},
		"failed":   {moveIn(clusterv1.Operation_STATE_FAILED, false, "too large", nil), ""},
	} {
		want := c.want
		if want != "" {
			want = "\nmoves:\n\n" + want
		}
		if got := movesText([]*clusterv1.Operation{c.move}); got != want {
			t.Errorf("%s: got %q; want %q", name, got, want)
		}
	}
}

func TestOperationsShowMoves(t *testing.T) {
	state := clusterstate.State{ClusterStateResponse: &nodev1.ClusterStateResponse{LeaderNodeId: "a", Operations: []*clusterv1.Operation{moveIn(givenUp, true, "too large", &clusterv1.MoveProgress{
		Phase: "checking", Rows: 1, Bytes: 2, TotalBytes: 3, BytesPerSecond: 4, Waits: "x", WritePause: 5e6,
	})}}}
	view := newOperationsView(state)
	var text strings.Builder
	if err := writeOperations(&text, view, state); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"9  move  given up  2 to 3  ", "\nmoves:\n"} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("no %q in:\n%s", want, text.String())
		}
	}
	got, err := json.Marshal(view.Operations[0])
	if err != nil {
		t.Fatal(err)
	}
	const want = `"to_group_id":3,"kept":[{"range_id":21,"keyspace":"unspecified","lo":"0000000000000000","hi":"0000000000000000","epoch":0}],"paused":true,` +
		`"progress":{"phase":"checking","rows":1,"bytes":2,"total_bytes":3,"bytes_per_second":4,"waits":"x","write_pause_seconds":0.005}}`
	if !strings.HasSuffix(string(got), want) || !strings.Contains(string(got), `"state":"given_up","group_id":2`) {
		t.Errorf("got %s, want it to end with %s", got, want)
	}
}

// -wait continues until a move has ended, not only until it is committed, and then reports its outcome.
func TestWaitForMoves(t *testing.T) {
	answer := &nodev1.OperateResponse{OperationId: 9}
	type outcome struct{ left, fault string }
	for name, c := range map[string]struct {
		move         *clusterv1.Operation
		done, cancel outcome
	}{
		"running": {moveIn(running, false, "", nil), outcome{left: "operation 9: no progress reported"}, outcome{left: "operation 9: no progress reported"}},
		"moved": {
			moveIn(moved, false, "", nil), outcome{left: "the range is in its new group"},
			outcome{fault: "is already committed, and the range is in group 3, as range 11; " +
				"to move the range back, once the operation has ended: skerry ranges move 11 -to 2"},
		},
		"given up": {moveIn(givenUp, false, "too large", nil), outcome{left: "given up (too large)"}, outcome{left: "given up (too large)"}},
		"done": {moveIn(clusterv1.Operation_STATE_DONE, false, "", nil), outcome{},
			outcome{fault: "operation 9 has ended, and the range is in group 3, as range 11; to move the range back: skerry ranges move 11 -to 2"}},
		"failed": {
			moveIn(clusterv1.Operation_STATE_FAILED, false, "too large", nil),
			outcome{fault: "operation 9 was given up, the range is in group 2, as range 21: too large"}, outcome{},
		},
		"forgotten": {nil, outcome{fault: "operation 9 is not listed any more"}, outcome{fault: "operation 9 is not listed any more"}},
	} {
		state := clusterstate.State{ClusterStateResponse: &nodev1.ClusterStateResponse{}}
		if c.move != nil {
			state.Operations = []*clusterv1.Operation{c.move}
		}
		for what, one := range map[string]struct {
			look func(clusterstate.State, *nodev1.OperateResponse) (string, error)
			want outcome
		}{"move": {operationLeft, c.done}, "cancel": {cancelLeft, c.cancel}} {
			left, err := one.look(state, answer)
			if (left == "") != (one.want.left == "") || !strings.Contains(left, one.want.left) ||
				(err == nil) != (one.want.fault == "") || err != nil && !strings.Contains(err.Error(), one.want.fault) {
				t.Errorf("%s, %s: got %q, %v; want %q", name, what, left, err, one.want)
			}
		}
	}
}

func TestWaitForTheRemovalOfAGroup(t *testing.T) {
	group := &clusterv1.Group{GroupId: 2, State: clusterv1.GroupState_GROUP_STATE_LEAVING}
	state := clusterstate.State{ClusterStateResponse: &nodev1.ClusterStateResponse{
		Map: &clusterv1.RangeMap{Groups: []*clusterv1.Group{group}, Ranges: []*clusterv1.Range{{RangeId: 1, GroupId: 2}, {RangeId: 2, GroupId: 3}}},
		Operations: []*clusterv1.Operation{
			moveIn(running, false, "", &clusterv1.MoveProgress{Phase: "copying"}), moveIn(clusterv1.Operation_STATE_DONE, false, "", nil),
		},
	}}
	if left, err := groupLeft(state, 2); left != "group 2 still has 1 range; operation 9: copying" || err != nil {
		t.Errorf("got %q, %v", left, err)
	}
	state.Map.Ranges = state.Map.Ranges[1:]
	if left, err := groupLeft(state, 2); left != "group 2 has no range left; operation 9: copying" || err != nil {
		t.Errorf("got %q, %v", left, err)
	}
	group.State = clusterv1.GroupState_GROUP_STATE_ACTIVE
	if _, err := groupLeft(state, 2); err == nil || !strings.Contains(err.Error(), "the removal of group 2 was cancelled") {
		t.Errorf("a group that stays: %v", err)
	}
	if left, err := groupLeft(state, 7); left != "" || err != nil {
		t.Errorf("a group that is gone: %q, %v", left, err)
	}
}
