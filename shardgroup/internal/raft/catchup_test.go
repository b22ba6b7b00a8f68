package raft

import (
	"context"
	"errors"
	"testing"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
)

// This tests the invariant first-groups-get-their-ranges.
func TestFirstGroupsGetTheirRanges(t *testing.T) {
	for _, test := range []struct {
		hasFirstMap bool
		restoring   bool
		state       clusterv1.GroupState
		initializes bool
	}{
		{hasFirstMap: true, state: clusterv1.GroupState_GROUP_STATE_ACTIVE, initializes: true},
		{state: clusterv1.GroupState_GROUP_STATE_ACTIVE},
		{state: clusterv1.GroupState_GROUP_STATE_CREATING, initializes: true},
		// A recovery creates active groups, possibly on nodes that have all joined later.
		{restoring: true, state: clusterv1.GroupState_GROUP_STATE_ACTIVE, initializes: true},
	} {
		h, first := openEmptyHost(t, quietNode{t: t}, test.hasFirstMap, test.restoring)
		record := first.GetGroups()[1]
		record.State = test.state
		if _, err := h.Place(record); err != nil {
			t.Fatal(err)
		}
		g := h.Replica(record.GetGroupId())
		until(t, "the replica initializes its group, or declines to", func(context.Context) bool {
			reason, behind := g.Behind()
			return !behind || errors.Is(reason, errAwaitsFirstMap)
		})
		reason, behind := g.Behind()
		if behind == test.initializes {
			t.Errorf("%+v: behind is %t: %v", test, behind, reason)
		}
	}
}
