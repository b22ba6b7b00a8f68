package clusterv1_test

import (
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

func TestOperationStates(t *testing.T) {
	after, kept := []*clusterv1.Range{{RangeId: 2}}, []*clusterv1.Range{{RangeId: 3}}
	for state, want := range map[clusterv1.Operation_State]struct {
		ended  bool
		placed uint64
	}{
		clusterv1.Operation_STATE_RUNNING:  {false, 0},
		clusterv1.Operation_STATE_MOVED:    {false, 2},
		clusterv1.Operation_STATE_GIVEN_UP: {false, 3},
		clusterv1.Operation_STATE_DONE:     {true, 2},
		clusterv1.Operation_STATE_FAILED:   {true, 3},
	} {
		o := &clusterv1.Operation{State: state, After: after, Kept: kept}
		placed := uint64(0)
		for _, r := range o.Placed() {
			placed = r.GetRangeId()
		}
		if o.Ended() != want.ended || placed != want.placed {
			t.Errorf("%s: ended %v, range %d in place; want %v, %d", state, o.Ended(), placed, want.ended, want.placed)
		}
	}
	// A split that failed leaves the range as it was.
	if got := (&clusterv1.Operation{State: clusterv1.Operation_STATE_FAILED, After: after}).Placed(); len(got) > 0 {
		t.Errorf("%v took the place of a range that stays", got)
	}
}
