package cluster

import (
	"strings"
	"testing"

	"github.com/skerrydb/skerry/cmd/internal/cli/clusterstate"
	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

// A rebalance that has ended is a success only if it did what its preview promised.
func TestResizingIsCheckedAfterwards(t *testing.T) {
	for _, test := range []struct {
		nextGroup uint64
		resizes   bool
		want      string
	}{{8, false, ""}, {6, false, "without creating groups"}, {8, true, "do not suit the nodes and the writes yet"}} {
		ended := func(clusterstate.State, *nodev1.OperateResponse) (string, error) { return "", nil }
		resizes := func() (bool, error) { return test.resizes, nil }
		state := clusterstate.State{ClusterStateResponse: &nodev1.ClusterStateResponse{Map: &clusterv1.RangeMap{Cluster: &clusterv1.Cluster{NextGroupId: test.nextGroup}}}}
		_, err := untilResized(ended, &nodev1.RebalancePlan{CreatedGroups: []uint64{6, 7}}, resizes)(state, nil)
		if (err == nil) != (test.want == "") || err != nil && !strings.Contains(err.Error(), test.want) {
			t.Errorf("%+v: got %v", test, err)
		}
	}
}

func TestPlanSaysWhatItImproves(t *testing.T) {
	load := func(n uint64) loadView { return loadView{Bytes: n, Processors: float64(n)} }
	plan := planView{
		Moves:  []plannedMoveView{{From: 3, To: 4}},
		Groups: []groupLoadView{{2, load(9), load(9)}, {3, load(5), load(2)}, {4, load(0), load(3)}},
	}
	if got := plan.gain(); !strings.HasSuffix(got, "from 5 B to 3 B, and the busiest from 5.00 to 3.00 cores") {
		t.Error(got)
	}
}
