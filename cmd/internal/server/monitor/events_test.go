package monitor

import (
	"slices"
	"testing"
	"time"

	clusterv1 "github.com/skerrydb/skerry/proto/cluster/v1"
	nodev1 "github.com/skerrydb/skerry/proto/node/v1"
)

func TestFindingsAndOperationsBecomeEvents(t *testing.T) {
	var got []string
	record := func(e *nodev1.Event) { got = append(got, e.Text+" "+e.Fields["state"]+e.Fields["rebalance"]) }
	m := &Monitor{options: Options{Record: record}}
	slow := &nodev1.Finding{Severity: nodev1.Finding_SEVERITY_WARNING, Code: "disk-slow", Subject: "node a"}
	advice := &nodev1.Finding{Severity: nodev1.Finding_SEVERITY_INFO, Code: "few-nodes"}
	worse := &nodev1.Finding{Severity: nodev1.Finding_SEVERITY_CRITICAL, Code: "disk-slow", Subject: "node a"}
	stall := &nodev1.Finding{Severity: slow.Severity, Code: "stalled", Subject: "compaction", Consequence: `slow, for tenant "a", and others`}
	var open map[string]string
	for _, findings := range [][]*nodev1.Finding{
		{stall}, nil, // One survey alone does not record a warning.
		{slow, advice}, {slow, slow}, {slow}, {advice}, nil, {slow}, {slow}, {worse, stall}, {worse, stall},
	} {
		open = m.recordFindings(open, findings)
	}
	m.recordOperations([]*clusterv1.Operation{
		{OperationId: 1, Kind: clusterv1.Operation_KIND_SPLIT, GroupId: 2, StartedAt: 1, EndedAt: 20, State: clusterv1.Operation_STATE_DONE},
		{OperationId: 2, Kind: clusterv1.Operation_KIND_MOVE, GroupId: 2, StartedAt: 30, After: []*clusterv1.Range{{GroupId: 3}}},
		{
			OperationId: 3, Kind: clusterv1.Operation_KIND_SPLIT, GroupId: 2, EndedAt: 40, State: clusterv1.Operation_STATE_DONE,
			RequestId: clusterv1.RebalanceRequestID(7, 1),
		},
	}, time.Unix(0, 10))
	want := []string{
		"disk-slow: node a warning", "disk-slow: node a gone", "disk-slow: node a warning",
		"disk-slow: node a critical", `stalled: compaction for tenant "a" warning`,
		"operation 1, a split in group 2, has ended done", "operation 2, a move in group 2 to group 3, has started ",
		"operation 3, a split in group 2, has ended done7",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q", got)
	}
}
